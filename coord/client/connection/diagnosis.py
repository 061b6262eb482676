"""Lets a command find out why a server closes its sessions' connections without giving a reason.

A diagnosis needs further connections. It runs in the background, once for each address and outage, and only
for clients that were created while `current_diagnosis` was set.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextvars import ContextVar

import trio

from coord.client.connection.hosts import Address
from coord.client.connection.outage import Outage, failure_reason
from coord.client.connection.tls_errors import describe_tls_error

Diagnose = Callable[[Address], Awaitable[str]]
"""Returns why the server closes connections, or "" if that is unknown. It limits its own time."""

current_diagnosis: ContextVar[Diagnose | None] = ContextVar("diagnosis", default=None)


class Diagnosis:
    """Explains the failed handshakes of one client."""

    def __init__(self, outage: Outage) -> None:
        self._outage = outage
        self._diagnose = current_diagnosis.get()

    def explain(self, address: Address, error: Exception, nursery: trio.Nursery) -> str:
        """Return why the handshake has failed, with the cause if an earlier diagnosis has found one."""
        why = failure_reason(error)
        if self._diagnose is None or describe_tls_error(error, established=True):
            return why
        causes = self._outage.causes
        if address not in causes:
            causes[address] = ""
            nursery.start_soon(_record_cause, self._diagnose, address, causes)
        return f"{why}; {causes[address]}" if causes[address] else why


async def _record_cause(diagnose: Diagnose, address: Address, causes: dict[Address, str]) -> None:
    causes[address] = await diagnose(address)
