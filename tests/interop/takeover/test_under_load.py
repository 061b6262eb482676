"""Clients keep their sessions, locks and watches while an ensemble migrates to coord and back."""

from __future__ import annotations

import logging

import pytest

from tests.interop.curator.driver import missing_curator
from tests.interop.takeover import under_load


@pytest.mark.needs(missing_curator())
@pytest.mark.nightly
@pytest.mark.java
@pytest.mark.parametrize("by_network", [False, True])
async def test_nothing_is_lost(by_network: bool) -> None:
    try:
        await under_load.main(members=3, znodes=1000, sessions=40, by_network=by_network)
    finally:
        logging.disable(logging.NOTSET)
