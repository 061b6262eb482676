"""The pytest plugin of coord: fixtures with ZooKeeper servers that start in milliseconds, and can inject
faults.

The servers come from `coord.testing`. The marker `coord` and the ini option `coord_settings` configure them,
and their log is added to the report of a failed test. pytest imports this module in every run, even in
projects that do not use it. Importing coord takes as long as importing pytest, so this is a separate package,
which imports coord only inside the fixtures.

Synopsis::

    def test_with_kazoo(coord_server):  # pytest finds the fixtures where coord is installed
        client = KazooClient(coord_server.connect_string)
        client.start()
        coord_server.expire_session(client)


    @pytest.mark.coord(tick_time=0.05, max_session_timeout=30)
    def test_with_an_ensemble(coord_ensemble):
        coord_ensemble.kill_leader()

================================  ======================================================================
``coord_server``                  a new, empty server for each test, in memory
``coord_server_session``          one server for all tests, whose faults are undone after each test
``coord_chroot``                  its connection string, with a new, empty znode for each test as the chroot
``coord_ensemble``                a new ensemble of three members for each test
``coord_ensemble_session``        one ensemble for all tests, whose faults are undone after each test
``coord_trio_server``             with pytest-trio: a server in the test's own loop, on its clock
``coord_trio_ensemble``           with pytest-trio: an ensemble in the test's own loop, on its clock
================================  ======================================================================
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import TYPE_CHECKING

import pytest

from pytest_coord.fixture_settings import capture_logs, settings_of

if TYPE_CHECKING:
    from coord.testing import EnsembleHandle, ServerHandle

MARKER = (
    "coord(**settings): configure the test's server or ensemble: tick_time, min_session_timeout and "
    "max_session_timeout (in seconds), size (of an ensemble), or any field of coord.config.Config"
)
INI = (
    "settings for all servers of coord's fixtures, one NAME=VALUE per line; the coord marker takes precedence"
)

_SHARED: pytest.StashKey[list[ServerHandle | EnsembleHandle]] = pytest.StashKey()
"""The session-scoped servers."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("coord_settings", INI, type="linelist", default=[])


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", MARKER)
    has_trio = config.pluginmanager.has_plugin("trio")  # the name of pytest-trio
    fixtures = import_module("pytest_coord.trio_fixtures" if has_trio else "pytest_coord.without_trio")
    config.pluginmanager.register(fixtures, "coord-trio")


@pytest.fixture
def coord_server(request: pytest.FixtureRequest) -> Iterator[ServerHandle]:
    """A new, empty ZooKeeper server in memory, for one test; see coord.testing.ServerHandle."""
    from coord.testing import server_in_thread

    with capture_logs(), server_in_thread(**settings_of(request)) as server:
        yield server


@pytest.fixture(scope="session")
def coord_server_session(request: pytest.FixtureRequest) -> Iterator[ServerHandle]:
    """One ZooKeeper server for all tests, whose faults are undone after each of them; see coord_chroot."""
    from coord.testing import server_in_thread

    with capture_logs(), server_in_thread(**settings_of(request)) as server, _shared(request, server):
        yield server


@pytest.fixture
def coord_chroot(request: pytest.FixtureRequest, coord_server_session: ServerHandle) -> str:
    """A connection string of coord_server_session, with a new, empty znode as the chroot."""
    return coord_server_session.new_chroot(request.node.name)


@pytest.fixture
def coord_ensemble(request: pytest.FixtureRequest) -> Iterator[EnsembleHandle]:
    """A new ensemble of three ZooKeeper servers, for one test; see coord.testing.EnsembleHandle."""
    from coord.testing import ensemble_in_thread

    with capture_logs(), ensemble_in_thread(**settings_of(request, size=3)) as ensemble:
        yield ensemble


@pytest.fixture(scope="session")
def coord_ensemble_session(request: pytest.FixtureRequest) -> Iterator[EnsembleHandle]:
    """One ensemble of three ZooKeeper servers for all tests, whose faults are undone after each of them; see
    its new_chroot."""
    from coord.testing import ensemble_in_thread

    with (
        capture_logs(),
        ensemble_in_thread(**settings_of(request, size=3)) as ensemble,
        _shared(request, ensemble),
    ):
        yield ensemble


@contextmanager
def _shared(request: pytest.FixtureRequest, handle: ServerHandle | EnsembleHandle) -> Iterator[None]:
    shared = request.session.stash.setdefault(_SHARED, [])
    shared.append(handle)
    try:
        yield
    finally:
        shared.remove(handle)


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    """Undo what the test did to shared servers, so that the next test finds them running."""
    for handle in item.session.stash.get(_SHARED, []):
        handle.restore()
