#!/bin/sh
# The Makefile's virtual environment. VENV is its directory, and PYTHON the interpreter that creates it.
#   environment.sh usable              exit 0 if it has a supported Python and pip
#   environment.sh create              create it, repair it, or replace it
#   environment.sh torch               install $TORCH, or else torch without CUDA where that can be had
#   environment.sh core                the project without extras
#   environment.sh install ARGUMENTS   as `pip install`
#   environment.sh extras NAME ...     the project with `dev`, and with each of these extras that has wheels
set -eu
: "${VENV:=.venv}" "${PYTHON:=python3}" "${TORCH:=}" "${TORCH_INDEX:=https://download.pytorch.org/whl/cpu}"
python=$VENV/bin/python

is_supported() { "$1" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; }
is_usable() { is_supported "$python" && "$python" -c 'import pip' 2>/dev/null; }
fail() { echo "$*" >&2; exit 1; }

create() {
  is_usable && return
  is_supported "$python" && "$python" -m ensurepip --default-pip >/dev/null 2>&1 && return
  is_supported "$PYTHON" || fail "Slipstream needs Python 3.11 or later, and $PYTHON is" \
    "$(command -v "$PYTHON" >/dev/null && "$PYTHON" --version 2>&1 || echo missing)." \
    "Install one and name it, as in: make demo PYTHON=python3.12"
  "$PYTHON" -c 'import ensurepip, venv' 2>/dev/null || fail "$PYTHON cannot create a virtual environment with pip." \
    "On Debian and Ubuntu: sudo apt install python3-venv python3-dev"
  if [ -e "$VENV" ]; then
    kept=$VENV-unusable-$(date +%Y%m%d-%H%M%S)
    echo "$VENV has an old Python or no pip. It is moved to $kept, and a new one is created."
    mv "$VENV" "$kept"
  fi
  "$PYTHON" -m venv "$VENV"
}

pip_install() { "$python" -m pip install -q --disable-pip-version-check "$@"; }
uv_install() {
  [ -x "$VENV/bin/uv" ] || pip_install uv
  UV_FIND_LINKS="${UV_FIND_LINKS-${PIP_FIND_LINKS-}}" "$VENV/bin/uv" pip install -q --python "$python" "$@"
}
# uv takes seconds where pip takes minutes, but ignores pip's configuration; so pip is the fallback.
install() { uv_install "$@" 2>/dev/null || pip_install "$@"; }

is_reachable() {
  "$python" -c 'import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=10)' "$1" 2>/dev/null
}
# A mirror or a folder of wheels in pip's configuration may have one.
find_cpu_build() {
  "$python" -m pip index versions torch 2>/dev/null | tr ', ' '\n\n' | grep -m1 '^[0-9.]*+cpu$'
}
# Without -q, so that the user sees each download and its size.
download() {
  [ -x "$VENV/bin/uv" ] || pip_install uv || true
  UV_FIND_LINKS="${UV_FIND_LINKS-${PIP_FIND_LINKS-}}" "$VENV/bin/uv" pip install --python "$python" "$@" ||
    "$python" -m pip install --disable-pip-version-check "$@"
}

install_torch() {
  if [ -n "$TORCH" ]; then
    echo "Installing $TORCH"
    case $TORCH in # PyPI has no such build
      *+cpu) is_reachable "$TORCH_INDEX/torch/" && download "$TORCH" --index-url "$TORCH_INDEX" && return ;;
    esac
    download "$TORCH"
    return
  fi
  if [ "$(uname)" != Linux ]; then # only there does the default build bring CUDA
    echo "Installing torch"
    download torch
    return
  fi
  if is_reachable "$TORCH_INDEX/torch/"; then
    echo "Installing torch without CUDA (about 200 MB) from $TORCH_INDEX. For a GPU: make clean demo TORCH=torch"
    download torch --index-url "$TORCH_INDEX" && return
  fi
  if version=$(find_cpu_build); then
    echo "Installing torch $version, which has no CUDA, from the sources that pip is configured with"
    download "torch==$version" && return
  fi
  echo "No torch without CUDA could be had from $TORCH_INDEX."
  echo "Installing the default build instead, which downloads about 3 GB of CUDA libraries."
  download torch
}

is_free_threaded() { "$python" -c 'import sys, sysconfig; sys.exit(not sysconfig.get_config_var("Py_GIL_DISABLED"))'; }
has_wheel() { pip_install --only-binary :all: "$@" 2>/dev/null; }

# A free-threaded Python loads no abi3 wheel. Building safetensors needs Rust, and building grpcio takes half an hour.
install_core() {
  if is_free_threaded; then
    has_wheel safetensors || has_wheel --pre safetensors || true
    if ! has_wheel grpcio; then
      echo "grpcio has no wheel for this Python and is left out. Runs write TensorBoard's files; view them with another Python."
      echo "grpcio; sys_platform == 'none'" >"$VENV/without-grpcio.txt"
      uv_install --override "$VENV/without-grpcio.txt" -e . && return
    fi
  fi
  install -e .
}

extras() {
  # Wheels only: on a new Python, a simulator without one would compile for an hour, or fail after it.
  uv_install --only-binary :all: -e ".[dev,$(echo "$*" | tr ' ' ,)]" 2>/dev/null && return
  install -e '.[dev]'
  available=dev
  for extra in "$@"; do
    if install --only-binary :all: -e ".[$available,$extra]" >/dev/null 2>&1; then
      available=$available,$extra
    else
      echo "The extra $extra cannot be installed for $("$python" --version); its tests are skipped."
    fi
  done
}

command=$1
shift
case $command in
  usable) is_usable ;;
  torch) install_torch ;;
  core) install_core ;;
  create | install | extras) "$command" "$@" ;;
  *) fail "environment.sh: unknown command $command" ;;
esac
