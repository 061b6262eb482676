# A newcomer needs only `make demo` and `make test`. Both set up .venv first.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin

# The tests start thousands of Python processes. Without cached bytecode, each would compile coord again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help demo quick test test-slow test-all verify test-console test-java test-kerberos test-docs test-helm test-nightly test-release test-zookeeper matrix nightly coverage \
	nightly-tools test-interpreter test-oldest test-oldest-torch test-windows \
	lint lint-code format crash sim explore explore-large explore-recipes sim-mutants random-mutants nemesis nemesis-memory nemesis-tls failover \
	recipes-soak schedulers-soak web-trial systems suites bench bench-client bench-scale bench-recipes docs screenshots constraints clean FORCE
.DEFAULT_GOAL := help

DESCRIBED := grep -E '^[a-z-]+:.*\#\#' $(MAKEFILE_LIST)
COMMON := '^(demo|quick|test|test-all|format|docs):'
AS_TABLE := sed -E 's/:[^\#]*\#\# /|/' | awk -F'|' '{ printf "  %-18s%s\n", $$1, $$2 }'

help:  ## list the targets
	@echo "Common targets:"
	@$(DESCRIBED) | grep -E $(COMMON) | $(AS_TABLE)
	@echo
	@echo "Other targets:"
	@$(DESCRIBED) | grep -Ev $(COMMON) | $(AS_TABLE)

# Identifies an interpreter. The result is empty if the interpreter is missing or older than 3.11.
identify = $(shell $(1) -c 'import sys; sys.version_info >= (3, 11) and print(sys.base_prefix, sys.version_info[:2])' 2>/dev/null)
VENV_PYTHON := $(call identify,$(BIN)/python)
WANTED_PYTHON := $(if $(filter file,$(origin PYTHON)),$(VENV_PYTHON),$(call identify,$(PYTHON)))

# .venv is replaced if its Python is unusable, or if PYTHON names a different one.
ifneq ($(or $(VENV_PYTHON),unusable),$(WANTED_PYTHON))
$(VENV)/pyvenv.cfg: FORCE
endif

$(VENV)/pyvenv.cfg:
	@test -n "$(call identify,$(PYTHON))" || { \
		echo "coord needs Python 3.11 or newer, but '$(PYTHON) --version' prints: $$($(PYTHON) --version 2>&1)"; \
		echo "Install a newer Python and name it, for example: make $(MAKECMDGOALS) PYTHON=python3.13"; exit 1; } >&2
	@$(PYTHON) -m venv --clear $(VENV) || { rm -rf $(VENV); exit 1; }

PIP := $(BIN)/python -m pip --quiet --disable-pip-version-check

# These pins keep a new release of a dependency from breaking the demo or the tests. `CONSTRAINTS=` turns them off.
# Only the next two rules use them, because the extra `nightly` and `test-oldest` need other versions.
CONSTRAINTS := constraints.txt
PINNED := $(addprefix --constraint ,$(CONSTRAINTS))
PINNED_BUILDS := $(addprefix --build-constraint ,$(CONSTRAINTS))

# The installation has two steps, so that the demo does not wait for the test tools.
$(VENV)/.runs: $(VENV)/pyvenv.cfg pyproject.toml $(CONSTRAINTS)
	@echo "Installing coord into $(VENV), once. This takes less than a minute ..."
	@$(PIP) install $(PINNED) --upgrade pip  # an older pip may lack --build-constraint
	@$(PIP) install $(PINNED) $(PINNED_BUILDS) --editable '.[cli,admin]'
	@$(BIN)/python -m compileall -q coord recipes  # for processes that may not write bytecode
	@touch $@

$(VENV)/.ready: $(VENV)/.runs
	@echo "Installing the tools for tests and documentation, once. This takes a minute or two ..."
	@$(PIP) install $(PINNED) $(PINNED_BUILDS) --no-compile --editable '.[dev]'
	@touch $@

demo: $(VENV)/.runs  ## run a broker cluster on three servers, with failures of brokers and servers (40 s)
	$(BIN)/coord demo

# There are more workers than cores, because many tests mostly wait.
WORKERS ?= $(shell expr $$(getconf _NPROCESSORS_ONLN) + 2)
PARALLEL := --numprocesses $(WORKERS) --maxprocesses 8 --dist worksteal
PYTEST := $(BIN)/python -m pytest $(PARALLEL) $(PYTEST_OPTIONS)

# Between them, `test` and `test-slow` run every test that pytest selects by default.
SLOW := slow and not smoke
SPECIAL := browser or java or kerberos or nightly or site

quick: lint  ## after each change: lint, types, and the fast unit tests with few examples
	COORD_TEST_EXTENT=quick $(PYTEST) --quiet -m "not ($(SLOW) or $(SPECIAL))" tests/unit

# mypy uses one core. The first time, another one compiles the tests and builds Hypothesis's Unicode tables,
# which each worker would do for itself.
$(VENV)/.compiled: $(VENV)/.ready
	@$(BIN)/python -m pytest --collect-only >/dev/null || true  # the test run reports any error
	@$(BIN)/python -c 'from hypothesis import find, strategies; find(strategies.text(), bool)'
	@touch $@

test: $(VENV)/.ready  ## lint, types, the fast tests, and a smoke test of each main job (4 minutes for the tests, on two cores of a 2.0 GHz Xeon with pyenv's Python)
	@$(MAKE) --no-print-directory --jobs 2 lint-code $(VENV)/.compiled
	$(PYTEST) -m "not ($(SLOW) or $(SPECIAL))"

test-slow: $(VENV)/.ready  ## the tests that are too slow for `make test` (20 minutes on the same cores, with Debian's Python)
	$(PYTEST) -m "$(SLOW) and not ($(SPECIAL))"

test-all: lint  ## before a pull request: everything in `make test` and `make test-slow`
	$(PYTEST)

verify: $(VENV)/.ready  ## short versions of the deep checks, with one line for each at the end (about 45 minutes on two slow cores; ONLY="NAME ..." for some)
	$(BIN)/python -m tests.robustness.verify $(ONLY)

test-console: $(VENV)/.ready  ## the console in a browser (needs Chromium)
	$(PYTEST) --numprocesses auto -m "browser and not nightly" tests/integration/browser

test-java: $(VENV)/.ready  ## the tests with Apache ZooKeeper, zkCli and Curator (needs a JDK and their jars)
	$(PYTEST) --numprocesses auto -m "java and not (browser or nightly)"

test-kerberos: $(VENV)/.ready  ## the tests with a Kerberos KDC on loopback (needs MIT Kerberos and a C compiler)
	$(PIP) install --editable '.[kerberos]'
	$(PYTEST) -m kerberos tests/integration/security

test-docs: $(VENV)/.ready  ## build the documentation site, and check its links and its API reference
	$(BIN)/python -m pytest -m site tests/repository/docs

# Debian has no packages for Helm and the Kubernetes servers. The chart's tests are skipped if these programs are missing.
KUBERNETES := build/kubernetes
WITH_KUBERNETES := PATH="$$PATH:$(abspath $(KUBERNETES))/bin"

$(KUBERNETES)/bin/helm:
	-micromamba create --quiet --yes --prefix "$(abspath $(KUBERNETES))" --channel conda-forge \
		kubernetes-helm kubernetes-server kubernetes-client etcd

test-helm: $(VENV)/.ready $(KUBERNETES)/bin/helm  ## the Helm chart, on a real Kubernetes API server (needs micromamba, which downloads 170 MB)
	$(WITH_KUBERNETES) $(BIN)/python -m pytest -m "" $(PYTEST_OPTIONS) tests/integration/deployment/helm

nightly-tools: $(VENV)/.ready $(KUBERNETES)/bin/helm
	-$(PIP) install --editable '.[nightly]'
	-$(PIP) install --editable '.[kerberos]'

LONG_TIMEOUTS := --timeout 3600 -o faulthandler_timeout=3900

test-nightly: nightly-tools  ## every test, including the nightly ones, with many more examples
	$(WITH_KUBERNETES) COORD_TEST_EXTENT=nightly $(PYTEST) -m "" $(LONG_TIMEOUTS)

test-release: nightly-tools  ## before a release: the tests with the marker `nightly`, with the usual number of examples
	$(WITH_KUBERNETES) $(PYTEST) -m nightly $(LONG_TIMEOUTS)

test-oldest: $(VENV)/pyvenv.cfg  ## test the oldest allowed version of every dependency except PyTorch (ONLY=core or ONLY=frameworks)
	$(BIN)/python -m tests.repository.oldest $(if $(ONLY),--only $(ONLY)) $(PYTEST_OPTIONS)

test-oldest-torch: $(VENV)/.ready  ## the torchrun backend with the oldest supported PyTorch (downloads 3 GB)
	torch=$$($(BIN)/python -m tests.repository.oldest --print torch) && \
		COORD_TEST_TORCH=$$torch $(BIN)/python -m tests.interop.systems torchrun

# These tests depend on the garbage collector, frames, signals, fork() or private parts of the standard library.
INTERPRETER_TESTS := tests/unit/bridge tests/integration/bridge tests/conformance/test_finalizers.py \
	tests/unit/client/test_guards.py tests/integration/client/test_guards.py \
	tests/unit/client/test_direct_read.py tests/integration/client/test_direct_read.py \
	tests/unit/client/test_portable_settings.py \
	tests/unit/client/test_unclosed_watches.py tests/unit/server/test_garbage_collector.py \
	tests/integration/cli/test_interrupted.py tests/repository/released/test_interface.py

test-interpreter: $(VENV)/.ready  ## the tests that depend on the interpreter's internals, except for the smoke tests, which `make test` runs
	COORD_TEST_EXTENT=quick $(PYTEST) -m "not (smoke or $(SPECIAL))" $(INTERPRETER_TESTS)

WINDOWS_VERSION ?= 3.11
WINDOWS_TESTS ?= tests/windows tests/conformance $(addprefix tests/unit/,client bridge recipes storage server testing)

test-windows: $(VENV)/.ready  ## types and tests with Python for Windows, under Wine (needs Debian and micromamba, and installs 2 GB; WINDOWS_TESTS="PATH ..." for some, WINDOWS_VERSION=3.13)
	.ci/install-windows $(WINDOWS_VERSION)
	$(BIN)/mypy --config-file tests/windows/mypy.ini
	$(BIN)/python -m tests.windows.runner $(WINDOWS_VERSION) $(PARALLEL) -m "not ($(SLOW) or $(SPECIAL))" $(PYTEST_OPTIONS) $(WINDOWS_TESTS)

matrix:  ## the demo, the wheel and `make test-all` on each supported Python, and `make test` on an unusual machine, in fresh copies (needs micromamba and root; ONLY="3.14 debian unusual", BUSY=1; QUICK=1 for `make test test-interpreter` instead of `make test-all`)
	.ci/matrix $(if $(BUSY),--busy) $(if $(QUICK),--quick) $(ONLY)

nightly: lint  ## all long runs, one at a time; a failure does not stop the others (several hours)
	$(MAKE) --keep-going test-nightly test-zookeeper sim explore explore-large explore-recipes sim-mutants \
		random-mutants crash nemesis nemesis-tls recipes-soak schedulers-soak web-trial test-oldest test-oldest-torch

coverage: $(VENV)/.ready  ## measure test coverage, including subprocesses; prints uncovered lines and writes htmlcov/
	$(PYTEST) --cov --cov-report=html --cov-report=term:skip-covered

crash: $(VENV)/.ready  ## kill -9 the server 200 times under load; nothing acknowledged may be lost (4 minutes)
	$(BIN)/python -m tests.robustness.crash.kill_loop --kills 200

SEEDS ?= 1000
sim: $(VENV)/.ready  ## simulate ensembles, clients and recipes in virtual time, with fault injection (1,000 seeds)
	$(BIN)/python -m tests.robustness.simulation --seeds $(SEEDS)

explore: $(VENV)/.ready  ## check every interleaving of events among three members, with one fault
	$(BIN)/python -m tests.robustness.exploration

explore-large: $(VENV)/.ready  ## scenarios of both explorers that are too large to finish, for ten minutes each
	$(BIN)/python -m tests.robustness.exploration --large --seconds 600
	$(BIN)/python -m tests.robustness.recipe_exploration --contenders 3 --changes 3 --faults 2 --seconds 600

explore-recipes: $(VENV)/.ready  ## a bounded search of the orders of requests for locks, queues and barriers, with one fault
	$(BIN)/python -m tests.robustness.recipe_exploration

sim-mutants: $(VENV)/.ready  ## inject known bugs, one at a time; the named seed, scenario or test must detect each (3 minutes)
	$(BIN)/python -m tests.robustness.simulation.mutants

random-mutants: $(VENV)/.ready  ## change the rest of the source in 20 random places, and list the changes that no test detects
	$(BIN)/python -m tests.robustness.random_mutants

SECONDS ?= 600
SET ?=
nemesis: $(VENV)/.ready  ## kill, pause and partition real members under load, check the clients' histories, then grow and shrink an ensemble, and run nemesis-memory (20 minutes; ONLY=KIND for one kind of fault, TLS=1 with encryption, SET="KEY=VALUE ..." for zoo.cfg)
	$(BIN)/python -m tests.robustness.nemesis --seconds $(SECONDS) --history histories/registers$(if $(TLS),-tls).edn $(if $(ONLY),--only "$(ONLY)") $(if $(TLS),--tls) $(addprefix --set ,$(SET))
	$(if $(ONLY)$(TLS)$(SET),,$(BIN)/python -m tests.integration.joining.scaling)
	$(if $(ONLY)$(TLS)$(SET),,$(MAKE) nemesis-memory)

nemesis-memory: $(VENV)/.ready  ## run nemesis with members that have no memory for a second copy of the state (5 minutes)
	$(BIN)/python -m tests.robustness.nemesis --seconds 300 --tight-memory

nemesis-tls:  ## run nemesis with TLS
	$(MAKE) nemesis TLS=1

KILLS ?= 20
failover: $(VENV)/.ready  ## kill the leader 20 times under load, and measure how long the followers' clients wait (1 minute)
	$(BIN)/python -m tests.robustness.nemesis --kills $(KILLS)

SOAK_SECONDS ?= 300
ENSEMBLE ?= coord
recipes-soak: $(VENV)/.ready  ## 31 processes of three libraries share locks, queues, barriers, shards and a broker registry, and are killed (5 minutes; ENSEMBLE=zookeeper, END_WITH_PROCESS=always)
	$(BIN)/python -m tests.robustness.recipe_soak --seconds $(SOAK_SECONDS) --ensemble $(ENSEMBLE) --history histories/locks.edn $(addprefix --end-with-process ,$(END_WITH_PROCESS))

schedulers-soak: $(VENV)/.ready  ## Celery beats, uvicorn workers, Django pods, crontabs and timetables, with a process killed or restarted every ten seconds (10 minutes)
	$(BIN)/python -m tests.robustness.scheduler_soak --seconds 600

web-trial: $(VENV)/.ready  ## the manual's FastAPI, Flask and Django programs with Postgres, under bursts, reloads, kills and outages (10 minutes; SECONDS=N, ONLY=django, END_WITH_PROCESS=always)
	$(BIN)/python -m tests.robustness.web_trial --seconds $(SECONDS) $(addprefix --only ,$(ONLY)) $(addprefix --end-with-process ,$(END_WITH_PROCESS))

systems: $(VENV)/.ready  ## Kafka, Solr, Flink, HDFS, ClickHouse and others on three members, whose leader is killed (20 minutes; SYSTEM=kafka for one)
	$(BIN)/python -m tests.interop.systems $(SYSTEM)

suites: $(VENV)/.ready  ## the test suites of Apache ZooKeeper and Curator, on coord's servers (1 hour; needs Java and mvn)
	$(BIN)/python -m tests.interop.suites

bench: $(VENV)/.ready  ## run a small version of each benchmark, and compare with Apache ZooKeeper if it is installed (2 minutes)
	$(BIN)/python -m benchmarks

bench-client: $(VENV)/.ready  ## compare the clients with kazoo and aiozk: calls, watches, memory (2 minutes)
	$(BIN)/python -m benchmarks.client

bench-scale: $(VENV)/.ready  ## compare with Apache ZooKeeper for many znodes, sessions, watches, waiters and members (10 minutes, plus ZooKeeper's warm-ups)
	$(BIN)/python -m benchmarks.scale

bench-recipes: $(VENV)/.ready  ## compare the recipes with kazoo's, on coord and on Apache ZooKeeper (needs Java and its jar); measure the broker registry (25 minutes, plus ZooKeeper's warm-ups)
	$(BIN)/python -m benchmarks.recipes
	$(BIN)/python -m benchmarks.recipes.checks
	$(BIN)/python -m benchmarks.recipes.stacks
	$(BIN)/python -m benchmarks.recipes.brokers
	$(BIN)/python -m benchmarks.recipes.brokers --reconnect --partitions 100000
	$(BIN)/python -m benchmarks.recipes --zookeeper --only "new paths" --only sessions

test-zookeeper: $(VENV)/.ready  ## run the tests of server behavior against Apache ZooKeeper (needs Java and its jar)
	COORD_TEST_ZOOKEEPER=1 $(PYTEST) -m "not nightly" --timeout 900 -o faulthandler_timeout=960 \
		tests/unit/client tests/unit/recipes tests/integration/client tests/integration/recipes \
		tests/integration/server/test_protocol.py tests/interop

docs: $(VENV)/.ready  ## the documentation as a site in docs/_build/html; warnings and broken links are errors (1 minute)
	$(BIN)/python -m sphinx --fail-on-warning --nitpicky --keep-going --quiet -b html docs docs/_build/html
	$(BIN)/python docs/check_links.py docs/_build/html

screenshots: $(VENV)/.ready  ## regenerate the terminal screenshots in docs/images (1 minute)
	$(BIN)/python -m docs.screenshots.shell
	$(BIN)/python -m docs.screenshots.top
	$(BIN)/python -m docs.screenshots.demo

lint: lint-code  ## ruff (lint and format) on everything, mypy --strict on the source, and the structural rules
	$(BIN)/python -m pytest --quiet tests/repository/test_tidy.py

# `make test` checks the structural rules in its parallel run, so that no core is idle meanwhile.
lint-code: $(VENV)/.ready
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy

format: $(VENV)/.ready  ## let ruff reformat and sort imports
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

# pyproject.toml does not name these packages. hatchling needs editables, and pure-sasl has no wheel.
INSTALLATION_TOOLS := pip editables setuptools
DRAFT := build/constraints
RESOLVE := $(BIN)/uv pip compile --quiet --universal --python-version 3.11 --extra dev --no-header --no-annotate \
	--output-file $(DRAFT)/pins.txt $(DRAFT)/tools.in

# The first pass ignores the lower bounds, and selects releases that are a month old. The second pass keeps
# each of those pins that the bounds allow, and replaces the others with the newest release.
constraints: $(VENV)/pyvenv.cfg  ## regenerate constraints.txt, with releases that are at least a month old where pyproject.toml allows that
	$(PIP) install --upgrade uv
	rm -rf $(DRAFT)
	mkdir -p $(DRAFT)
	printf '%s\n' $(INSTALLATION_TOOLS) >$(DRAFT)/tools.in
	sed -E 's/([][:alnum:]])[>=]=[0-9.]+/\1>=0/g' pyproject.toml >$(DRAFT)/pyproject.toml
	$(RESOLVE) $(DRAFT)/pyproject.toml --exclude-newer "31 days"
	$(RESOLVE) pyproject.toml
	cp $(DRAFT)/pins.txt constraints.txt

clean:  ## remove the virtual environment and caches
	rm -rf $(VENV) .pytest_cache .mypy_cache .ruff_cache .hypothesis build dist docs/_build docs/reference/api
