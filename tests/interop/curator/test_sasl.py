"""Curator authenticates by SASL (DIGEST-MD5), at a server that demands it."""

from __future__ import annotations

from pathlib import Path

import pytest

import coord
from tests.interop.curator.driver import Jvm, check_shared_lock, needs_curator
from tests.support.servers import Implementation, ServerProcess

pytestmark = [*needs_curator, pytest.mark.nightly]

JAAS = """\
Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob="bob secret"; };
Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="bob" password="bob secret"; };
"""


async def test_a_lock_shared_by_users_of_one_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    file = tmp_path / "jaas.conf"
    file.write_text(JAAS)
    options = f"-Djava.security.auth.login.config={file} -Dzookeeper.fips-mode=false"
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", options)
    config = {"java.security.auth.login.config": str(file), "sessionRequireClientSASLAuth": "true"}
    with (
        ServerProcess(tmp_path / "server", config, implementation=Implementation.COORD) as server,
        Jvm(tmp_path) as jvm,
    ):
        async with (
            jvm.talk() as curator,
            curator.client(server.hosts, timeout=30) as java,
            coord.connect(server.hosts, sasl=("bob", "bob secret"), timeout=30) as zk,
        ):
            await check_shared_lock(java, zk)
