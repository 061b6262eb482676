"""A server for the tests of a module, with a new chroot for each test, and the programs that crash."""

from __future__ import annotations

import sys
from uuid import uuid4

import pytest

from coord import blocking
from tests.integration.cleanup.programs import LONG_SESSIONS, Programs
from tests.support.servers import ServerProcess, skip_if_server_missing


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    skip_if_server_missing()
    with ServerProcess(tmp_path_factory.mktemp("server"), LONG_SESSIONS) as process:
        yield process


@pytest.fixture
def zk(server):
    with blocking.connect(f"{server.hosts}/{uuid4().hex}") as client:
        client.ensure_chroot()
        yield client


@pytest.fixture
def programs(tmp_path):
    if sys.platform != "linux":
        pytest.skip("the cleanup process needs Linux")
    started = Programs(tmp_path)
    yield started
    started.close()
