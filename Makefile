# Everything a newcomer needs is `make demo` and `make test`; both set up .venv first.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin

# The tests start some thousand processes of coord: without bytecode on the disk, each would compile it again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help demo quick test nightly coverage lint format crash sim explore explore-recipes sim-mutants nemesis failover recipes-soak schedulers-soak systems suites bench bench-client bench-scale bench-recipes test-zookeeper docs screenshots clean
.DEFAULT_GOAL := help

help:  ## this list
	@grep -E '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 18

PIP := $(BIN)/python -m pip --quiet --disable-pip-version-check

# Two steps, so that the demo begins after seconds. The commands of both are hidden: people read what is happening.
$(VENV)/.runs: pyproject.toml
	@echo "Installing coord into $(VENV), once. This takes less than a minute ..."
	@$(PYTHON) -m venv $(VENV)
	@$(PIP) install --upgrade pip
	@$(PIP) install --editable '.[cli,admin]'
	@$(BIN)/python -m compileall -q coord recipes  # else the first start does it, or every start if it may not write
	@touch $@

$(VENV)/.ready: $(VENV)/.runs
	@echo "Installing the tools for tests and documentation, once. This takes a minute or two ..."
	@$(PIP) install --editable '.[dev]'
	@touch $@

demo: $(VENV)/.runs  ## a broker cluster on three servers: registration, elections, failures of both (40 s)
	$(BIN)/coord demo

# Several tests at a time, and one more than there are processors: some do nothing but wait.
WORKERS := $(shell expr $$(getconf _NPROCESSORS_ONLN) + 1)
PYTEST := $(BIN)/python -m pytest --numprocesses $(WORKERS) --maxprocesses 8 --dist worksteal
QUICK := tests/repository/test_tidy.py tests/unit/config tests/unit/wire tests/unit/state tests/unit/storage tests/unit/zab tests/unit/replica tests/unit/client tests/unit/recipes

quick: lint  ## after each change: lint, types, the pure parts, the usual ways through client and recipes (1 minute)
	COORD_TEST_EXTENT=quick $(PYTEST) --quiet --ignore-glob '*_stateful.py' --ignore tests/robustness/recipe_soak \
		--ignore tests/unit/recipes/test_faults.py --ignore tests/unit/recipes/test_wakeups.py $(QUICK)

test: lint  ## lint, types and every test (7 minutes)
	$(PYTEST)

nightly: lint  ## every test, with fifty times as many examples, then all the long runs below (3 hours)
	-$(BIN)/python -m pip install --quiet --editable '.[nightly]'
	-$(BIN)/python -m pip install --quiet --editable '.[kerberos]'
	COORD_TEST_EXTENT=nightly $(PYTEST) -m ""
	$(BIN)/python -m tests.robustness.exploration --large --seconds 600
	$(BIN)/python -m tests.robustness.recipe_exploration --contenders 3 --changes 3 --troubles 2 --seconds 600
	$(BIN)/python -m tests.robustness.random_mutants
	$(MAKE) sim explore explore-recipes sim-mutants crash nemesis recipes-soak schedulers-soak
	$(MAKE) nemesis TLS=1

coverage: $(VENV)/.ready  ## what the tests reach, processes included: the lines that none does, and htmlcov/
	$(PYTEST) --cov --cov-report=html --cov-report=term:skip-covered

crash: $(VENV)/.ready  ## kill -9 the server 200 times under load; nothing acknowledged may be lost (4 minutes)
	$(BIN)/python -m tests.robustness.crash.kill_loop --kills 200

SEEDS ?= 1000
sim: $(VENV)/.ready  ## ensembles and their clients in virtual time, with every kind of trouble: 1,000 seeds (7 minutes)
	$(BIN)/python -m tests.robustness.simulation --seeds $(SEEDS)

explore: $(VENV)/.ready  ## every order of events of three members, with one trouble (7 minutes)
	$(BIN)/python -m tests.robustness.exploration

explore-recipes: $(VENV)/.ready  ## every order of requests of contenders for locks and queues, with one trouble (7 minutes)
	$(BIN)/python -m tests.robustness.recipe_exploration

sim-mutants: $(VENV)/.ready  ## break the agreement on purpose, in one place after another: a seed, the explorer or a test must see it (5 minutes)
	$(BIN)/python -m tests.robustness.simulation.mutants

SECONDS ?= 600
SET ?=
nemesis: $(VENV)/.ready  ## real members killed, stopped and cut off under load; clients' histories are checked, then an ensemble that grows and shrinks (15 minutes; ONLY=KIND for one kind of trouble, TLS=1 with encryption, SET="KEY=VALUE ..." for zoo.cfg)
	$(BIN)/python -m tests.robustness.nemesis --seconds $(SECONDS) --history histories/registers.edn $(if $(ONLY),--only "$(ONLY)") $(if $(TLS),--tls) $(addprefix --set ,$(SET))
	$(if $(ONLY)$(TLS)$(SET),,$(BIN)/python -m tests.integration.joining.scaling)

KILLS ?= 20
failover: $(VENV)/.ready  ## kill the leader 20 times under load: how long the clients of the others wait (1 minute)
	$(BIN)/python -m tests.robustness.nemesis --kills $(KILLS)

SOAK_SECONDS ?= 300
ENSEMBLE ?= coord
recipes-soak: $(VENV)/.ready  ## 20 processes of three libraries want the same locks, permits and items, and are killed (5 minutes; ENSEMBLE=zookeeper)
	$(BIN)/python -m tests.robustness.recipe_soak --seconds $(SOAK_SECONDS) --ensemble $(ENSEMBLE) --history histories/locks.edn

schedulers-soak: $(VENV)/.ready  ## Celery beats, uvicorn workers, Django pods, crontabs and timetables, with a process killed every ten seconds (10 minutes)
	$(BIN)/python -m pip install --quiet uvicorn
	$(BIN)/python -m tests.robustness.scheduler_soak --seconds 600

systems: $(VENV)/.ready  ## Kafka, Solr, Flink, HDFS, ClickHouse and others on three members, whose leader is killed (20 minutes; SYSTEM=kafka for one)
	$(BIN)/python -m tests.interop.systems $(SYSTEM)

suites: $(VENV)/.ready  ## the test suites of Apache ZooKeeper and Curator, on coord's servers (1 hour; needs Java and mvn)
	$(BIN)/python -m tests.interop.suites

bench: $(VENV)/.ready  ## server, client, recipes, a lock by `local:` and scale, in small: beside Apache ZooKeeper where that is installed (2 minutes)
	$(BIN)/python -m benchmarks

bench-client: $(VENV)/.ready  ## the clients beside kazoo and aiozk, on one server: calls, watches, memory (2 minutes)
	$(BIN)/python -m benchmarks.client

bench-scale: $(VENV)/.ready  ## many znodes, sessions, watches, waiters and members, beside Apache ZooKeeper (10 minutes)
	$(BIN)/python -m benchmarks.scale

bench-recipes: $(VENV)/.ready  ## the recipes beside kazoo's, on one server: hand-overs, wake-ups, throughput (3 minutes)
	$(BIN)/python -m benchmarks.recipes

test-zookeeper: $(VENV)/.ready  ## the tests that judge the server, run against Apache ZooKeeper (needs Java and its jar)
	COORD_TEST_ZOOKEEPER=1 $(BIN)/python -m pytest tests/unit/client tests/unit/recipes \
		tests/integration/server/test_protocol.py tests/interop

docs: $(VENV)/.ready  ## the documentation as a site in docs/_build/html; warnings and broken links are errors (10 s)
	$(BIN)/python -m sphinx --fail-on-warning --nitpicky --keep-going --quiet -b html docs docs/_build/html
	$(BIN)/python docs/check_links.py docs/_build/html

screenshots: $(VENV)/.ready  ## draw the pictures in docs/images anew (1 minute)
	$(BIN)/python -m docs.screenshots.shell
	$(BIN)/python -m docs.screenshots.top
	$(BIN)/python -m docs.screenshots.demo

lint: $(VENV)/.ready  ## ruff (lint and format) on everything, mypy --strict on the source
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy

format: $(VENV)/.ready  ## let ruff reformat and sort imports
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .

clean:  ## remove the virtual environment and caches
	rm -rf $(VENV) .pytest_cache .mypy_cache .ruff_cache .hypothesis build dist docs/_build docs/reference/api
