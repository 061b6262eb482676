"""The benchmark of a gateway's tenants runs, and notices znodes that remain. Speed is not tested."""

from __future__ import annotations

import re

import pytest
import trio

import coord
from benchmarks.harness.servers import standalone_server
from benchmarks.recipes import tenants

pytestmark = pytest.mark.slow


def test_a_run_that_ends_before_the_ttl_prints_its_figures_and_fails(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tenants, "CALLS_PER_ROW", 20)
    assert tenants.main(["--tenants", "60", "--wait", "0"]) == 1
    output = capsys.readouterr().out
    intervals = re.findall(r"^tenants (\d+ to \d+):", output, re.MULTILINE)
    assert intervals == ["1 to 20", "1 to 30", "21 to 40", "41 to 60"]
    assert re.search(r"^CPU, total +ms per call( +[\d.,]+){3}$", output, re.MULTILINE)
    assert re.search(r"^znodes of tenants after \d+ s: [1-9]", output, re.MULTILINE)


def test_the_wait_ends_when_no_tenant_has_a_znode() -> None:
    async def check(hosts: str) -> None:
        tenant = f"{tenants.TENANTS_PATH}/acme"
        async with coord.connect(hosts) as zk:
            await zk.ensure_path(f"{tenant}/tokens")
            assert await tenants.wait_for_deletion(zk, 0.1) == 2
            await zk.delete_recursive(tenant)
            with trio.fail_after(60):
                assert await tenants.wait_for_deletion(zk, tenants.WAIT_SECONDS) == 0

    with standalone_server() as (hosts, _):
        trio.run(check, hosts)
