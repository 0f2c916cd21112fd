#!/usr/bin/env bash
# Builds Muster's images with podman, buildah or docker. Run it from anywhere: deploy/images.sh --help
set -euo pipefail

usage() {
  cat <<'TEXT'
Usage: deploy/images.sh [OPTION]... [scheduler] [driver] [gateway] [simulator]

Builds the named images, or all of them, as [REGISTRY/]muster-scheduler:TAG and so on.

  -e, --engine NAME      podman, buildah or docker; the first of them that is installed
  -r, --registry NAME    put before the images' names, e.g. registry.example.org/gpu
  -t, --tag TAG          the version by default; a new build that is to replace another needs a tag of its own
  -b, --base IMAGE       base image with Python 3.14 (python:3.14-slim)
  -g, --go IMAGE         image with Go 1.27 or later and gcc, which builds NVIDIA's hook for the driver (golang:1.27)
  -p, --platform LIST    e.g. linux/amd64,linux/arm64 (this machine's); for others it needs QEMU (Debian: qemu-user-static)
  -o, --output FOLDER    write each image there as an archive, with its parts list (SPDX) and SHA256SUMS
  -k, --sign-key FILE    sign SHA256SUMS with this Ed25519 key
      --push             push the images
  -h, --help             show this text

SOURCE_URL names the repository in the images' labels. GOPROXY names another proxy for Go modules.

A key:    openssl genpkey -algorithm ed25519 -out sign.key && openssl pkey -in sign.key -pubout -out sign.pub
A check:  openssl pkeyutl -verify -pubin -inkey sign.pub -rawin -in SHA256SUMS -sigfile SHA256SUMS.sig && sha256sum -c SHA256SUMS
TEXT
}

fail() {
  echo "images.sh: $*" >&2
  exit 2
}

engine='' registry='' version='' base=python:3.14-slim go=golang:1.27 platform='' output='' key='' push='' names=()
while [ $# -gt 0 ]; do
  case $1 in
    -e | --engine) engine=${2:?"$1 needs a value"}; shift ;;
    -r | --registry) registry=${2:?"$1 needs a value"}; shift ;;
    -t | --tag) version=${2:?"$1 needs a value"}; shift ;;
    -b | --base) base=${2:?"$1 needs a value"}; shift ;;
    -g | --go) go=${2:?"$1 needs a value"}; shift ;;
    -p | --platform) platform=${2:?"$1 needs a value"}; shift ;;
    -o | --output) output=${2:?"$1 needs a value"}; shift ;;
    -k | --sign-key) key=${2:?"$1 needs a value"}; shift ;;
    --push) push=yes ;;
    -h | --help) usage; exit ;;
    scheduler | driver | gateway | simulator) names+=("$1") ;;
    *) fail "$1 is neither an option nor an image; see --help" ;;
  esac
  shift
done
[ ${#names[@]} -gt 0 ] || names=(scheduler driver gateway simulator)
[ -z "$key" ] || [ -n "$output" ] || fail "--sign-key signs what --output writes; give both"
several=''
case $platform in *,*) several=yes ;; esac
for known in podman buildah docker; do
  [ -n "$engine" ] || ! command -v "$known" > /dev/null || engine=$known
done
[ -n "$engine" ] || fail "none of podman, buildah and docker is installed"
command -v "$engine" > /dev/null || fail "$engine is not installed"
if [ -n "$several" ] && [ "$engine" = docker ] && { [ -z "$push" ] || [ -n "$output" ]; }; then
  # Its store holds images of one platform.
  fail "docker builds for several platforms only with --push and without --output; podman and buildah do both"
fi

[ -z "$output" ] || { mkdir -p "$output"; output=$(cd "$output" && pwd); }
[ -z "$key" ] || key=$(cd "$(dirname "$key")" && pwd)/$(basename "$key")
cd "$(dirname "$0")/.."
release=$(sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml | head -1)
[ -n "$version" ] || version=$release
# Equal sources give equal images: files get the time of the last commit, not that of the build.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2> /dev/null || echo 0)}
revision=$(git describe --always --dirty --abbrev=40 --exclude '*' 2> /dev/null || true)
# GNU's date, then BSD's.
created=$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ 2> /dev/null || date -u -r "$SOURCE_DATE_EPOCH" +%FT%TZ)

lock() { case $1 in simulator) echo sim ;; *) echo "$1" ;; esac; }

program() { case $1 in scheduler) echo muster-scheduler ;; driver) echo muster-dra-driver ;; gateway) echo muster-gateway ;; simulator) echo muster-sim ;; esac; }

full() { # The name by which a kubelet asks for an image: containerd and CRI-O look for no shorter one.
  case $1 in
    */*)
      case ${1%%/*} in
        *.* | *:* | localhost) echo "$1" ;;
        *) echo "docker.io/$1" ;;
      esac
      ;;
    *) echo "docker.io/library/$1" ;;
  esac
}

build() { # target, name of the image, name of its file
  local options=(-f deploy/Containerfile --target "$1" --build-arg "BASE=$base" --build-arg "LOCK=$(lock "$1")"
    --build-arg "CREATED=$SOURCE_DATE_EPOCH")
  [ "$1" != driver ] || options+=(--build-arg "GO=$go" ${GOPROXY:+--build-arg "GOPROXY=$GOPROXY"})
  local label
  for label in "title=$3" "description=The $1 of Muster, a gang scheduler for GPU workloads" "version=$release" \
    licenses=Apache-2.0 "created=$created" ${revision:+"revision=$revision"} ${SOURCE_URL:+"source=$SOURCE_URL"}; do
    options+=(--label "org.opencontainers.image.$label")
  done
  [ -z "$platform" ] || options+=(--platform "$platform")
  # shellcheck disable=SC2206 # several words are meant
  options+=(${BUILD_OPTIONS:-})
  case $engine in
    docker)
      # A record of the build would have the time in it.
      options+=(--provenance=false --build-arg "SOURCE_DATE_EPOCH=$SOURCE_DATE_EPOCH" -t "$2")
      if [ -n "$several" ]; then
        docker buildx build "${options[@]}" --push .
        return
      fi
      docker buildx build "${options[@]}" --load .
      [ -z "$output" ] || docker save -o "$output/$3.tar" "$2"
      [ -z "$push" ] || docker push "$2"
      ;;
    *)
      # One layer for each step, always: the digest depends on it.
      local tag=(-t "$2") push_all=(push)
      if [ -n "$several" ]; then
        # `push` alone takes this machine's image out of the list.
        tag=(--manifest "$2") push_all=(manifest push --all)
        # A build adds to a list that exists, and nodes take the first image that suits them: the old one.
        "$engine" manifest rm "$2" > /dev/null 2>&1 || true
      fi
      # From buildah 1.41 and podman 5.6 on, the variable is a date of its own, which they refuse beside --timestamp.
      env -u SOURCE_DATE_EPOCH "$engine" build --layers --timestamp "$SOURCE_DATE_EPOCH" "${options[@]}" "${tag[@]}" .
      [ -z "$output" ] || { rm -f "$output/$3.tar"; "$engine" "${push_all[@]}" "$2" "oci-archive:$output/$3.tar:$(full "$2")"; }
      [ -z "$push" ] || "$engine" "${push_all[@]}" "$2" "docker://$2"
      ;;
  esac
}

parts() { # name of the image, file
  case $engine in
    buildah)
      local container
      container=$(buildah from --pull-never "$1")
      cp "$(buildah mount "$container")/usr/share/sbom/muster.spdx.json" "$2"
      buildah rm "$container" > /dev/null
      ;;
    *)
      local container
      container=$("$engine" create "$1")
      "$engine" cp "$container:/usr/share/sbom/muster.spdx.json" "$2"
      "$engine" rm "$container" > /dev/null
      ;;
  esac
}

for name in "${names[@]}"; do
  file=$(program "$name")
  image=${registry:+${registry%/}/}$file:$version
  build "$name" "$image" "$file"
  [ -z "$output" ] || parts "$image" "$output/$file.spdx.json"
  echo "built $image"
done
[ -n "$output" ] || exit 0
cd "$output"
sha256sum -- *.tar *.spdx.json > SHA256SUMS
[ -z "$key" ] || openssl pkeyutl -sign -inkey "$key" -rawin -in SHA256SUMS -out SHA256SUMS.sig
ls -l "$output"
