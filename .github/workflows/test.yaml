name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  workflow_dispatch:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  quick:
    name: Style, types, quick tests and the site
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # tests read the released commits
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make test docs
        env:
          HYPOTHESIS_PROFILE: ci
          MUSTER_PATIENCE: 10

  cluster:
    name: Real clusters, installation and upgrades
    runs-on: ubuntu-24.04
    timeout-minutes: 300 # the first run compiles Kubernetes
    env:
      TARGET: ${{ (github.event_name == 'pull_request' || (github.event_name == 'push' && github.ref_type == 'branch')) && 'test-ci' || 'test-all' }}
      BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - name: Install what the image builds need
        run: sudo apt-get update -q && sudo apt-get install -y -q buildah mmdebstrap debian-archive-keyring
      - uses: mamba-org/setup-micromamba@v2 # provides the Python of the tests' base image
      - name: Restore the parts of the testbed
        id: parts
        uses: actions/cache/restore@v5
        with:
          path: ~/.cache/muster/testbed/bin
          key: parts-${{ runner.arch }}-${{ env.PINS }}-${{ env.TARGET }}
          restore-keys: parts-${{ runner.arch }}-${{ env.PINS }}-
        env:
          PINS: ${{ hashFiles('tests/testbed/harness/**', 'tests/testbed/versions.*', 'tests/testbed/build.py', 'tests/testbed/controllers/*.py') }}
      - name: Build the missing parts
        run: |
          make setup
          .venv/bin/python -m tests.testbed build ${{ env.TARGET == 'test-ci' && '--proofs' || '' }}
      - name: Save the parts before a test can fail
        if: steps.parts.outputs.cache-hit != 'true'
        uses: actions/cache/save@v5
        with:
          path: ~/.cache/muster/testbed/bin
          key: ${{ steps.parts.outputs.cache-primary-key }}
      - name: Run the tests as root, which real kubelets need
        run: |
          sudo git config --system --add safe.directory '*'
          sudo env "PATH=$PATH" "XDG_CACHE_HOME=$HOME/.cache" HYPOTHESIS_PROFILE=ci MUSTER_PATIENCE=10 \
            MUSTER_TESTBED_REQUIRED=1 MUSTER_INSTALLATION_REQUIRED=1 make "$TARGET" BASE="$BASE"
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs
          path: |
            build/stages
            build/junit
