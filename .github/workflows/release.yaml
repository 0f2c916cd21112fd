# docs/contributing/releasing.md lists the variables and secrets that the repository needs.
name: Release

on:
  push:
    tags: ["v*"]

# Each job asks for what it needs. The jobs that can write to the repository or its site run none of its code.
permissions: {}

concurrency: release

jobs:
  check:
    name: Compare the tag with the version
    runs-on: ubuntu-24.04
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: deploy/release.sh --check
        env:
          TAG: ${{ github.ref_name }}
          REGISTRY: ${{ vars.REGISTRY }}
          PUSH: "true"

  test:
    needs: check
    permissions:
      contents: read
    uses: ./.github/workflows/test.yaml

  build:
    name: Build, and push images and chart
    needs: test
    runs-on: ubuntu-24.04 # has podman and helm
    timeout-minutes: 120
    permissions:
      contents: read
    env:
      REGISTRY: ${{ vars.REGISTRY }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make docs
      - name: Install the emulator for other platforms
        if: vars.PLATFORMS != ''
        run: sudo apt-get update -q && sudo apt-get install -y -q qemu-user-static
      - name: Log in to the registry
        run: |
          printenv PASSWORD | podman login --username "$USERNAME" --password-stdin "${REGISTRY%%/*}"
          printenv PASSWORD | helm registry login --username "$USERNAME" --password-stdin "${REGISTRY%%/*}"
        env:
          USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make release
        env:
          TAG: ${{ github.ref_name }}
          PUSH: "true"
          IMAGES: ${{ vars.PLATFORMS && format('--platform {0}', vars.PLATFORMS) }}
          SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}
          DOWNLOAD_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: build/release
          if-no-files-found: error
      - uses: actions/upload-pages-artifact@v4
        with:
          path: build/site

  publish:
    name: Publish the files
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          name: release
          path: release
      - run: gh release create "$TAG" release/* --verify-tag --title "Muster ${TAG#v}" --notes "$NOTES"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
          TAG: ${{ github.ref_name }}
          NOTES: >-
            The [changelog](${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}/CHANGELOG.md)
            describes this release and links its upgrade notes.

  site:
    name: Publish the manual
    needs: publish
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.pages.outputs.page_url }}
    steps:
      - id: pages
        uses: actions/deploy-pages@v5
