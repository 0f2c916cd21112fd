#!/usr/bin/env bash
# `make lock`: resolves the lock files in requirements/ to the latest releases. Usage: lock.sh UV
set -euo pipefail
uv=$1

lock() { # the file's name, then what it holds
  "$uv" pip compile --quiet --universal --upgrade --python-version "$(< .python-version)" --generate-hashes --no-header --no-annotate \
    "${@:2}" -o "requirements/$1.txt"
}

lock dev --all-extras --group dev pyproject.toml
# The programs get the versions that the tests run with.
lock sim -c requirements/dev.txt --extra sim pyproject.toml
lock scheduler -c requirements/dev.txt --extra scheduler --extra tracing pyproject.toml
lock driver -c requirements/dev.txt --extra driver --no-emit-package numpy pyproject.toml
lock gateway -c requirements/dev.txt --extra gateway --extra tracing --no-emit-package numpy pyproject.toml
lock kubectl -c requirements/dev.txt --extra kubectl pyproject.toml
for group in compiler build protos docs; do
  lock "$group" --group "pyproject.toml:$group"
done
