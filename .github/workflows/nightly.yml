name: Nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nightly

jobs:
  # One job for each target of `make nightly`, so that a failure does not hide the other results.
  nightly:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 350
    container:
      image: debian:12
      options: --init --privileged
    strategy:
      fail-fast: false
      matrix:
        target:
          - test-nightly
          - test-zookeeper
          - sim
          - explore
          - explore-large
          - explore-recipes
          - sim-mutants
          - random-mutants
          - crash
          - nemesis
          - nemesis-tls
          - recipes-soak
          - schedulers-soak
          - web-trial
          - test-oldest
          - test-oldest-torch
    env:
      COORD_TEST_REQUIRE_TOOLS: "1"
      LANG: C.UTF-8
    steps:
      # Without git, the checkout has no history. Git also refuses a clone that belongs to the runner's user.
      - run: |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # test_mixed_workers.py runs the last release
      - run: .ci/install nightly
      - run: .ci/build-c-client /usr/local/bin
        if: startsWith(matrix.target, 'test-')
      # The Makefile installs the tools for the Helm chart's tests with micromamba. Without it, those tests are skipped.
      - uses: mamba-org/setup-micromamba@v2
        if: matrix.target == 'test-nightly'
        continue-on-error: true
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: mkdir -p build && make ${{ matrix.target }} 2>&1 | tee build/output.log
        shell: bash # with pipefail
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: ${{ matrix.target }}
          path: |
            build/output.log
            histories/

  # Users get the newest releases that pyproject.toml allows, and not those of constraints.txt.
  unpinned:
    name: make test-all, with the newest dependencies
    runs-on: ubuntu-latest
    timeout-minutes: 90
    env:
      COORD_TEST_REQUIRE_TOOLS: "1"
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: .ci/install
      - run: make test-all CONSTRAINTS=

  # coord sets no upper bound for trio, so users get each release at once. This job gives early warning if
  # one of the assumptions in tests/integration/bridge/internals.md no longer holds.
  trio:
    name: internals, with trio's ${{ matrix.name }}
    runs-on: ubuntu-latest
    timeout-minutes: 15
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: newest release
            requirement: trio
          - name: main branch
            requirement: trio @ git+https://github.com/python-trio/trio@main
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: make .venv/.ready
      - run: .venv/bin/python -m pip install --upgrade "${{ matrix.requirement }}"
      - run: >-
          .venv/bin/python -m pytest
          tests/integration/bridge/test_internals.py tests/integration/bridge/test_trio_fallbacks.py
