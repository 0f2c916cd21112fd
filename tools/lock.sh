#!/usr/bin/env bash
# `make lock`: resolves the lock files in requirements/ to the latest releases. Usage: lock.sh UV
set -euo pipefail
uv=$1

lock() { # the file's name, then what it holds
  "$uv" pip compile --quiet --universal --upgrade --python-version "$(< .python-version)" --generate-hashes --no-header --no-annotate \
    "${@:2}" -o "requirements/$1.txt"
}

lock sim --extra sim pyproject.toml
lock scheduler --extra scheduler --extra tracing pyproject.toml
lock driver --extra driver --no-emit-package numpy pyproject.toml
lock gateway --extra gateway --extra tracing --no-emit-package numpy pyproject.toml
lock kubectl --extra kubectl pyproject.toml
lock dev --all-extras --group dev pyproject.toml
for group in compiler build protos docs; do
  lock "$group" --group "pyproject.toml:$group"
done
