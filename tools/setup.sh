#!/usr/bin/env bash
# `make setup`: creates the environment VENV from hashed lock files. Usage: [PYTHON=...] [UV=...] setup.sh VENV LOCK...
set -euo pipefail
venv=$1
shift
version=$(< .python-version) # some libraries have no build for a newer Python yet
fetched=${XDG_CACHE_HOME:-$HOME/.cache}/muster/python

# Installs only the locked uv, which is much faster than pip at the rest. Usage: install_uv PYTHON FOLDER
install_uv() {
  "$2/bin/python" -m pip --version > /dev/null 2>&1 || "$1" -m venv --clear "$2" || return
  awk '!/^ / {wanted = /^uv==/} wanted' requirements/dev.txt > "$2/uv.txt"
  "$2/bin/python" -m pip install --quiet --disable-pip-version-check --require-hashes -r "$2/uv.txt"
}

# A shim that exists but does not run (pyenv, asdf) counts as absent.
find_python() {
  local candidate
  for candidate in "python$version" python3 "$fetched"/*/bin/"python$version"; do
    if [[ $("$candidate" --version 2> /dev/null) == "Python $version."* ]]; then
      command -v "$candidate"
      return
    fi
  done
  return 1
}

fetch_python() {
  echo "This machine has no Python $version, so it is being downloaded into $fetched"
  if command -v micromamba > /dev/null; then
    rm -rf "$fetched/conda" # micromamba refuses what an interrupted run has left
    micromamba create --quiet --yes --prefix "$fetched/conda" --override-channels --channel conda-forge "python=$version" && return
  fi
  [ -n "${UV:-}" ] || install_uv python3 "$fetched/uv" || return
  "${UV:-$fetched/uv/bin/uv}" python install --no-bin --install-dir "$fetched" "$version"
}

if ! python=${PYTHON:-$(find_python || { fetch_python >&2 && find_python; })}; then
  echo "Python $version could not be downloaded. Install it, or set PYTHON=/path/to/python$version" >&2
  exit 1
fi
[ "$("$venv/bin/python" --version 2> /dev/null)" = "$("$python" --version)" ] || rm -rf "$venv"
if [ -n "${UV:-}" ]; then
  [ -x "$venv/bin/python" ] || "$UV" venv --quiet --python "$python" "$venv"
  "$UV" pip sync --quiet --python "$venv/bin/python" --require-hashes "$@"
else
  install_uv "$python" "$venv"
  UV=$venv/bin/uv
  "$UV" pip install --quiet --python "$venv/bin/python" --require-hashes "${@/#/--requirement=}"
fi
"$UV" pip install --quiet --python "$venv/bin/python" --no-deps --no-build-isolation -e .
