#!/usr/bin/env bash
# `make setup`: creates the environment VENV from hashed lock files. Usage: [PYTHON=...] [UV=...] setup.sh VENV LOCK...
set -euo pipefail
venv=$1
shift

# A shim that exists but does not run (pyenv, asdf) counts as absent.
find_python() {
  local candidate
  for candidate in python3.13 python3.12 python3.11 python3; do
    if "$candidate" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2> /dev/null; then
      command -v "$candidate"
      return
    fi
  done
  echo "Python 3.11 or newer is needed; install it or set PYTHON=/path/to/python" >&2
  return 1
}

python=${PYTHON:-$(find_python)}
if [ -n "${UV:-}" ]; then
  [ -x "$venv/bin/python" ] || "$UV" venv --quiet --python "$python" "$venv"
  "$UV" pip sync --quiet --python "$venv/bin/python" --require-hashes "$@"
else
  # pip installs only the locked uv, which is much faster at the rest.
  "$venv/bin/python" -m pip --version > /dev/null 2>&1 || "$python" -m venv --clear "$venv"
  awk '!/^ / {wanted = /^uv==/} wanted' requirements/dev.txt > "$venv/uv.txt"
  "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --require-hashes -r "$venv/uv.txt"
  UV=$venv/bin/uv
  "$UV" pip install --quiet --python "$venv/bin/python" --require-hashes "${@/#/--requirement=}"
fi
"$UV" pip install --quiet --python "$venv/bin/python" --no-deps --no-build-isolation -e .
