#!/usr/bin/env bash
# Builds everything that a release consists of into one folder. `make release` runs it; docs/contributing/releasing.md has the procedure.
set -euo pipefail

usage() {
  cat <<'TEXT'
Usage: deploy/release.sh FOLDER [OPTION OR IMAGE]...
       deploy/release.sh --check

Builds wheel, sdist, chart, images, krew plugin and SHA256SUMS into an empty FOLDER, with the version of pyproject.toml.
Further arguments are those of deploy/images.sh. --check only compares the versions, and prints that of the release.

  TAG           the Git tag that is being released; it must be v followed by the version
  REGISTRY      where the images are; becomes the chart's default for image.registry
  DOWNLOAD_URL  where the files of FOLDER will be; krew downloads the plugin from there
  SOURCE_URL    the repository, for the images' labels and the krew manifest
  SIGN_KEY      an Ed25519 key that signs SHA256SUMS
  PUSH=true     push the images to REGISTRY, and the chart to REGISTRY/charts (with HELM_PUSH_OPTIONS)
TEXT
}

fail() {
  echo "release.sh: $*" >&2
  exit 2
}

check_versions() {
  local field
  [ "${TAG:-v$version}" = "v$version" ] ||
    fail "the tag is $TAG, but pyproject.toml has the version $version; tag the commit v$version, or change the version"
  for field in version appVersion; do
    grep -qxF "$field: $version" deploy/chart/Chart.yaml ||
      fail "$field in deploy/chart/Chart.yaml is not $version; run: make manifests"
  done
  grep -qxF "## $version" CHANGELOG.md || fail "CHANGELOG.md does not describe $version; add a section \"## $version\""
}

check_push() {
  case $push in
    false) return ;;
    true) ;;
    *) fail "PUSH is \"$push\"; set it to true or false" ;;
  esac
  [ -n "$registry" ] || fail "PUSH=true needs a registry; set REGISTRY"
  local changes
  changes=$(git status --porcelain) || fail "only a commit can be pushed; release from a clone of the repository"
  [ -z "$changes" ] || fail "the checkout has changes that no commit has; commit or remove them before you push"
}

build_package() {
  # uv builds the wheel from the sdist, so a file that the sdist lacks fails the build.
  uv build --quiet --no-build-isolation --python "$(command -v python)" --out-dir "$work/package"
  mv "$work"/package/*.whl "$work"/package/*.tar.gz "$output"
}

build_chart() {
  cp -r deploy/chart "$work/chart"
  sed -i "s|^  registry: \"\"\$|  registry: \"$registry\"|" "$work/chart/values.yaml"
  helm package "$work/chart" --destination "$output" > /dev/null
}

build_plugin() {
  local archive=kubectl-muster-$version.tar.gz
  mkdir "$work/plugin"
  install -m 644 LICENSE requirements/kubectl.txt requirements/sim.txt "$output"/*.whl "$work/plugin"
  install -m 755 deploy/kubectl-muster.sh "$work/plugin/kubectl-muster"
  (cd "$work/plugin" && tar --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner -cf - -- *) |
    gzip -n > "$output/$archive"
  cat > "$output/krew.yaml" <<TEXT
apiVersion: krew.googlecontainertools.github.com/v1alpha2
kind: Plugin
metadata:
  name: muster
spec:
  version: v$version
  homepage: "${SOURCE_URL:-}"
  shortDescription: Inspect gangs of GPU pods and why they wait
  description: |
    Assesses how a cluster uses its GPUs. Where Muster is installed, explains
    placements, pending gangs and their estimated start times.
  caveats: |
    This plugin needs Python 3.14. Its first run downloads pinned
    packages from PyPI, or from the index that pip or uv is configured to use.
  platforms:
    - selector:
        matchExpressions:
          - {key: os, operator: In, values: [linux, darwin]}
      uri: "${DOWNLOAD_URL:+${DOWNLOAD_URL%/}/}$archive"
      sha256: "$(sha256sum < "$output/$archive" | cut -d ' ' -f 1)"
      bin: kubectl-muster
TEXT
}

write_checksums() (
  cd "$output"
  rm SHA256SUMS # it lists only the images
  sha256sum -- * > "$work/sums"
  mv "$work/sums" SHA256SUMS
  [ -z "$key" ] || openssl pkeyutl -sign -inkey "$key" -rawin -in SHA256SUMS -out SHA256SUMS.sig
)

case ${1:-} in
  -h | --help) usage; exit ;;
  --check) ;;
  '' | -*) fail "name the folder for the release first; see --help" ;;
  *) output=$(realpath -m "$1") ;;
esac
key=${SIGN_KEY:+$(realpath -m "$SIGN_KEY")}
[ -z "$key" ] || [ -r "$key" ] || fail "SIGN_KEY is $key, which cannot be read; name an Ed25519 key"
cd "$(dirname "$0")/.."
version=$(sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml | head -1)
registry=${REGISTRY:-} push=${PUSH:-false}
registry=${registry%/}
[[ $registry =~ ^[][a-z0-9._:/-]*$ && $registry != *://* ]] ||
  fail "REGISTRY is \"$registry\"; write it as HOST/PATH in lower case, without a scheme"
check_versions
check_push
[ "$1" != --check ] || { echo "$version"; exit; }
shift

for word in "$@"; do
  case $word in
    -[trok] | --tag | --registry | --output | --sign-key | --push) fail "a release sets $word itself; see --help" ;;
  esac
done
for program in uv python helm; do
  command -v "$program" > /dev/null || fail "$program is not on the PATH; docs/contributing/releasing.md lists what a release needs"
done
mkdir -p "$output"
[ -z "$(ls -A "$output")" ] || fail "$output is not empty; remove it, or name another folder"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2> /dev/null || date +%s)}

echo "building wheel, sdist, chart and krew plugin $version"
build_package
build_chart
build_plugin
deploy/images.sh ${registry:+--registry "$registry"} --output "$output" "$@"
write_checksums
if [ "$push" = true ]; then
  # Only now: a build that fails must leave no part of a release in the registry. The engine has all layers already.
  deploy/images.sh --registry "$registry" --push "$@"
  # shellcheck disable=SC2086 # several words are meant
  helm push "$output/muster-$version.tgz" "oci://$registry/charts" ${HELM_PUSH_OPTIONS:-}
fi
echo "release $version is in $output:"
ls -lh "$output"
