"""Tokens can be raised through any kind of member and session."""

from __future__ import annotations

from pathlib import Path

import pytest

from coord.replica.clients.session_tracker import is_local
from tests.robustness.recovery.cluster import Cluster, run_cluster

HIGH = 75_000_000 << 32


@pytest.mark.slow
def test_a_local_session_on_an_observer_raises_the_tokens_of_a_sole_voter(tmp_path: Path) -> None:
    async def scenario(cluster: Cluster) -> None:
        voter, observer = machines = cluster.machines[:2]
        for machine in machines:
            machine.configure(machines)
            text = machine.zoo_cfg.read_text().replace(
                observer.server_line, observer.server_line.replace(";", ":observer;")
            )
            machine.zoo_cfg.write_text(f"{text}localSessionsEnabled=true\naudit.enable=true\n")
            machine.start()
        await cluster.write_until(cluster.all_serve, "both servers serve")
        await cluster.write_for(5)
        async with observer.client() as zk:
            assert is_local(zk.session.id)
        assert cluster.views[observer].voters == {voter.host.name}

        await observer.raise_tokens(HIGH)
        await cluster.write_until(cluster.all_serve, "both servers serve again")
        assert min(write.token for write in cluster.writes[-2:]) > HIGH
        assert any('reason="the fencing tokens are being raised"' in line for line in voter.host.log)
        (audit_file,) = observer.directory.rglob("*audit*.log")
        assert "operation=raiseTokens\tresult=success" in audit_file.read_text()

    run_cluster(scenario, tmp_path, joined=False)
