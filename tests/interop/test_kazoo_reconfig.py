"""An ensemble grows from one server to three and shrinks again, by kazoo's `reconfig`."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.ensemble.kazoo_reconfig import change
from tests.support.kazoo_client import kazoo_client
from tests.support.servers import HOST, ServerProcess, free_port, skip_if_server_missing


@pytest.mark.slow
def test_an_ensemble_grows_and_shrinks(tmp_path: Path) -> None:
    skip_if_server_missing()
    lines: dict[int, str] = {}
    config = {"standaloneEnabled": "false", "reconfigEnabled": "true", "initLimit": "10", "syncLimit": "5"}
    with ExitStack() as running:
        for member in (1, 2, 3):
            server = ServerProcess(tmp_path / str(member), config, properties={"skipACL": "yes"})
            lines[member] = f"{HOST}:{free_port()}:{free_port()}:participant;{HOST}:{server.port}"
            server.config |= {f"server.{other}": line for other, line in lines.items()}
            (server.directory / "data").mkdir()
            (server.directory / "data" / "myid").write_text(str(member))
            running.enter_context(server)
            if member == 1:
                first = server.hosts
            else:
                assert change(first, joining=f"server.{member}={lines[member]}") == list(lines)[:member]
            with kazoo_client(server.hosts) as zk:
                zk.create(f"/{member}")
        assert change(first, leaving="2") == [1, 3]
        assert change(first, leaving="3") == [1]
        with kazoo_client(first) as zk:
            zk.create("/last")
            assert set(zk.get_children("/")) == {"1", "2", "3", "last", "zookeeper"}
            assert zk.get("/zookeeper/config")[0].decode().startswith(f"server.1={lines[1]}\nversion=")
