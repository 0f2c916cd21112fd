#!/bin/sh
# The program that krew installs as `kubectl muster`. krew only unpacks an archive, and the plugin is Python with compiled
# dependencies. So the first call installs the wheel and the pinned packages beside this file, where krew removes them
# with the plugin. Standard output is the plugin's alone.
set -eu

home=$(cd "$(dirname "$(readlink "$0" || echo "$0")")" && pwd)
# Only `report` needs the simulator's packages, which are several times as large as the others.
name=kubectl
[ "${1:-}" != report ] || name=report

fail() {
  echo "kubectl-muster: $*" >&2
  exit 3
}

# Some of the pinned packages have no build for a newer Python yet.
find_python() {
  for candidate in python3 python3.14; do
    if "$candidate" -c 'import sys; sys.exit(sys.version_info[:2] != (3, 14))' 2> /dev/null; then
      command -v "$candidate"
      return
    fi
  done
  fail "the plugin needs Python 3.14, and none is on the PATH; install it and try again"
}

add() { # arguments of `pip install`
  if [ -n "$uv" ]; then
    uv pip install --quiet --python "$new/bin/python" --no-deps "$@"
  else
    "$new/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile --no-deps "$@"
  fi
}

install_packages() {
  python=$(find_python) || exit
  uv=$(uv --version 2> /dev/null) || uv=''
  echo "kubectl-muster: installing Python packages into $home; this happens once"
  # A folder of its own, linked when it is complete: neither an interruption nor a second call leaves half an environment.
  new=$(mktemp -d "$home/packages.XXXXXX") || fail "$home is not writable; install the plugin again as this user"
  trap 'rm -rf "$new"' EXIT
  trap 'exit 130' INT TERM
  if [ -n "$uv" ]; then uv venv --quiet --python "$python" "$new"; else "$python" -m venv "$new"; fi ||
    fail "$python cannot create a virtual environment; install its module venv (Debian: python3-venv), or uv"
  set -- -r "$home/kubectl.txt"
  [ "$name" != report ] || set -- "$@" -r "$home/sim.txt"
  { add --require-hashes --only-binary :all: "$@" && add "$home"/muster_scheduler-*.whl; } ||
    fail "the packages could not be installed; to use a mirror of PyPI, set PIP_INDEX_URL (with uv: UV_DEFAULT_INDEX)"
  ln -sfn "$new" "$home/$name"
  trap - EXIT INT TERM
}

# The link to the interpreter also breaks when the machine's Python is removed.
[ -x "$home/$name/bin/python" ] || install_packages >&2 < /dev/null
exec "$home/$name/bin/kubectl-muster" "$@"
