#!/usr/bin/env bash
# Prepares and prints the folder for the simulator's compiled code. Usage: numba-cache.sh CACHE [FOLDER]
set -eu
top=$(pwd -P)
folder=${2:-}

if [ -z "$folder" ]; then
  # One folder for each state of the sources: numba does not notice a change to a function that another file calls.
  state=numba/$(cat simulator/kernel/*.py simulator/kernel/*/*.py | cksum | cut -d ' ' -f 1)
  folder=$1/$state
  { mkdir -p "$folder" 2> /dev/null && [ -w "$folder" ]; } || folder=$top/build/$state
fi
echo "$folder"

# numba files compiled code under its source's folder. These links let all checkouts of the same sources share it.
for path in kernel kernel/quick; do
  name=${path##*/}
  link=$folder/${name}_$(printf %s "$top/simulator/$path" | sha1sum | cut -c -40)
  mkdir -p "$folder/$name"
  [ -e "$link" ] || ln -s "$name" "$link"
done
