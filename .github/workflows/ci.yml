name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # from release.yml

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

# Each timeout is at least twice the job's duration on two cores, which is what a private repository's runner has.
jobs:
  test:
    name: make test-all, Python ${{ matrix.python }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14", "3.15"]
    env:
      COORD_TEST_REQUIRE_TOOLS: "1"
      PYTEST_ADDOPTS: --durations=15 --junitxml=build/test.xml
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          cache: pip
      - run: .ci/install
      - run: make test-all
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: results-${{ matrix.python }}
          path: build/*.xml

  # The Java tests are written for Debian 12's ZooKeeper and Curator. The container also runs the tests that
  # need root and namespaces.
  debian:
    name: make ${{ matrix.target }}, Debian 12
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        target: [test, test-slow, test-docs, test-console, test-java, test-kerberos]
    container:
      image: debian:12
      options: --init --privileged
    env:
      LANG: C.UTF-8
    steps:
      - uses: actions/checkout@v7
      - run: .ci/install
      - run: .ci/run ${{ matrix.target }}
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: results-debian-${{ matrix.target }}
          path: build/*.xml

  # The jobs for macOS and Windows have never run, so they do not block a release. Remove `continue-on-error`
  # from each one when it has passed. Their tests have a timeout of their own, because a job's timeout cancels it,
  # and `continue-on-error` covers only failures.
  macos:
    runs-on: macos-latest
    continue-on-error: true
    timeout-minutes: 80
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with:
          python-version: "3.13"
          cache: pip
      - run: make .venv/.ready
      - run: >-
          .venv/bin/python -m pytest --numprocesses auto tests/unit
          tests/integration/{client,local,operating,platforms,recipes,server,testing}
          tests/integration/bridge/test_internals.py tests/repository/docs/test_readme.py
        timeout-minutes: 60

  # These are the tests of `make test-windows`, without Wine and without the rules that imitate Windows there.
  # Python's UTF-8 mode stays off, as it is for users and under Wine.
  windows:
    name: Windows, Python ${{ matrix.python }}
    runs-on: windows-latest
    continue-on-error: true
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.13"]
    env:
      COORD_TEST_DISPOSABLE_PROFILE: "1"
      PYTEST_ADDOPTS: --numprocesses auto --dist worksteal --durations=15 --junitxml=build/test.xml
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
          cache: pip
      - run: python -m pip install --editable ".[test]"
      - run: >-
          python -m pytest -m "not (slow and not smoke or browser or java or kerberos or nightly or site)"
          tests/windows tests/conformance tests/unit/client tests/unit/bridge tests/unit/recipes
          tests/unit/storage tests/unit/server tests/unit/testing
        timeout-minutes: 40
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: results-windows-${{ matrix.python }}
          path: build/*.xml
