"""Finds the reason that a client logs when it cannot connect."""

from __future__ import annotations

import logging

import pytest
import trio

import coord
from coord.client.connection.outage import CLOSING_ADVICE
from coord.security.tls_settings import TlsSettings


async def reason_of_no_connection(
    hosts: str, tls: bool | TlsSettings | None, caplog: pytest.LogCaptureFixture, start_timeout: float = 1
) -> str:
    """Return the only warning while `hosts` refuse the client, without their address and the advice."""
    caplog.set_level(logging.WARNING)
    caplog.clear()
    with pytest.raises(trio.TooSlowError):
        async with coord.connect(hosts, tls=tls, start_timeout=start_timeout):
            raise AssertionError("it is connected")
    (message,) = [record.getMessage() for record in caplog.records if record.name == "coord.client"]
    before = message.partition(hosts)[0]
    reason = message.partition(f"{hosts}: ")[2].removesuffix(f"; {CLOSING_ADVICE}")
    after = "; still trying"
    assert before == "no connection to "
    assert reason.endswith(after)
    return reason.removesuffix(after)
