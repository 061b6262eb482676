"""The client authenticates to Apache ZooKeeper with SASL."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

import coord
from coord.errors import AuthFailed
from tests.support.servers import Implementation, ServerProcess


@pytest.mark.java
@pytest.mark.nightly
@pytest.mark.trio(run=trio.run)
async def test_apache_zookeeper_accepts_only_valid_credentials(tmp_path: Path) -> None:
    jaas = tmp_path / "jaas.conf"
    jaas.write_text(
        'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_zoë="gehéim"; };',
        encoding="utf-8",
    )
    config = {"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"}
    properties = {"java.security.auth.login.config": str(jaas)}
    with ServerProcess(
        tmp_path / "server", config, implementation=Implementation.ZOOKEEPER, properties=properties
    ) as running:
        async with coord.connect(running.hosts, sasl=("zoë", "gehéim")) as zk:
            assert coord.Id("sasl", "zoë") in await zk.who_am_i()
        with pytest.raises(AuthFailed, match="refused the SASL credentials"):
            async with coord.connect(running.hosts, sasl=("zoë", "geheim")):
                pass
