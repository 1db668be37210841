#!/bin/sh
# The Makefile's virtual environment. VENV is its directory, and PYTHON the interpreter that creates it.
#   environment.sh usable              exit 0 if it has a supported Python and pip
#   environment.sh create              create it, repair it, or replace it
#   environment.sh install ARGUMENTS   as `pip install`
#   environment.sh extras NAME ...     the project with `dev`, and with each of these extras that can be installed
set -eu
: "${VENV:=.venv}" "${PYTHON:=python3}"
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

extras() {
  uv_install -e ".[dev,$(echo "$*" | tr ' ' ,)]" 2>/dev/null && return
  install -e '.[dev]'
  available=dev
  for extra in "$@"; do
    if install -e ".[$available,$extra]" >/dev/null 2>&1; then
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
  create | install | extras) "$command" "$@" ;;
  *) fail "environment.sh: unknown command $command" ;;
esac
