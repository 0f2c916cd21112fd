#!/usr/bin/env bash
# `make setup`: creates the environment VENV from hashed lock files. Usage: [PYTHON=...] [UV=...] setup.sh VENV LOCK...
set -euo pipefail
venv=$1
shift

# Some libraries have no build for a newer Python yet. A shim that exists but does not run (pyenv, asdf) counts as absent.
find_python() {
  local candidate version
  version=$(< .python-version)
  for candidate in "python$version" python3; do
    if [[ $("$candidate" --version 2> /dev/null) == "Python $version."* ]]; then
      command -v "$candidate"
      return
    fi
  done
  echo "Python $version is needed; install it, for example with 'uv python install $version', or set PYTHON=/path/to/python" >&2
  return 1
}

python=${PYTHON:-$(find_python)}
[ "$("$venv/bin/python" --version 2> /dev/null)" = "$("$python" --version)" ] || rm -rf "$venv"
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
