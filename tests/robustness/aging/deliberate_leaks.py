"""Scenarios that must fail, because they use coord in ways that leak."""

from __future__ import annotations

from tests.robustness.aging.scenario import FEW_WARM_UP_CYCLES, scenario


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def undeleted_znodes(site, zk):
    yield lambda key: zk.create(f"/{key}")


@scenario(warm_up=FEW_WARM_UP_CYCLES)
async def unclosed_clients(site, zk):
    yield lambda key: site.connect(timeout=60)
