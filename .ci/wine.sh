#!/bin/sh
# `make test-windows`: build the Windows wheel with MinGW, install it into a Windows Python, and test it under Wine.
# It needs micromamba, and Debian's wine, wine64 and gcc-mingw-w64-x86-64-win32. Arguments go to pytest.
set -eu
room=$PWD/.venv-windows
uv=$PWD/.venv/bin/uv
for program in wine micromamba x86_64-w64-mingw32-gcc; do
  command -v $program >/dev/null || { echo "$program is missing; see the first lines of $0" >&2; exit 1; }
done
export WINEPREFIX="$room/prefix" WINEDEBUG=-all KMP_AFFINITY=disabled
export WINEDLLOVERRIDES="mscoree,mshtml,winedevice.exe=;ucrtbase,msvcp140,vcruntime140,vcruntime140_1=n,b"

if [ ! -d "$WINEPREFIX" ]; then
  micromamba create -y -q -p "$room/python" -c conda-forge --platform win-64 python=3.12
  # Wine 8 lacks a function that _wmi calls, and CopyFile2; Python works without both.
  rm -f "$room/python/DLLs/_wmi.pyd"
  echo 'import _winapi; vars(_winapi).pop("CopyFile2", None)' >"$room/python/Lib/site-packages/wine.pth"
  wine winecfg -v win10
fi

rm -rf "$room/source" "$room/wheels"
mkdir "$room/source"
git ls-files -co --exclude-standard src setup.py pyproject.toml README.md LICENSE | tar -cT - | tar -xC "$room/source"
SLIPSTREAM_WINDOWS_PYTHON=$room/python CC=x86_64-w64-mingw32-gcc \
  "$uv" build -q --wheel -C--build-option=--plat-name=win_amd64 -o "$room/wheels" "$room/source"
# Later builds of safetensors need a DLL that Wine 8 lacks.
"$uv" pip install -q --python-platform windows --python-version 3.12 --only-binary :all: \
  --target "$room/python/Lib/site-packages" --reinstall-package slipstream-rl \
  torch==2.13.0 safetensors==0.4.3 "$room"/wheels/*.whl pytest pytest-timeout

# Python under Wine needs pipes as its standard streams.
{ echo | wine "$room/python/python.exe" -m pytest -p no:cacheprovider --noconftest \
  tests/system/test_windows.py tests/system/test_waking.py "$@" 2>&1 &&
  touch "$room/wheels/passed"; } | cat
test -e "$room/wheels/passed"
