"""Clients of kazoo that hold a lock or an election, wait for one, and watch a znode."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException

from tests.support.kazoo_client import kazoo_client
from tests.support.waiting import wait_until

PER_KIND = 2
"""one holds, the others wait"""


class Contender:
    def __init__(self, client: KazooClient, number: int) -> None:
        self.client = client
        self.session_id = client.client_id[0]
        self.path = f"/held/kazoo-{number}"
        self.line = f"/locks/kazoo-{number // PER_KIND}"
        self.is_election = number >= PER_KIND
        self.terms = 0
        """how often it held the lock, or led"""
        self.holds = False
        self.release = threading.Event()
        self.seen = b""
        client.create(self.path, ephemeral=True)
        client.DataWatch("/signal", self._see)
        threading.Thread(target=self._contend, daemon=True).start()

    def _see(self, data: bytes, _stat: object) -> None:
        self.seen = data

    def _contend(self) -> None:
        try:
            while True:
                if self.is_election:
                    self.client.Election(self.line).run(self._hold)
                else:
                    with self.client.Lock(self.line):
                        self._hold()
        except KazooException:
            pass  # the client is closed

    def _hold(self) -> None:
        self.terms += 1
        self.holds = True
        self.release.wait()
        self.release.clear()
        self.holds = False


@contextmanager
def contenders(hosts: str) -> Iterator[list[Contender]]:
    with ExitStack() as stack:
        found = [
            Contender(stack.enter_context(kazoo_client(hosts)), number) for number in range(2 * PER_KIND)
        ]
        wait_until(lambda: sum(contender.holds for contender in found) >= 2)
        yield found
        for one in found:
            one.release.set()


def check(found: list[Contender], signal: bytes) -> None:
    """All have kept their sessions and what they held; the next in line gets it when it is released."""
    holders = [one for one in found if one.holds]
    assert len(holders) == 2, "a lock of kazoo was lost, or given twice"
    for one in found:
        stat = one.client.exists(one.path)
        assert stat is not None
        assert stat.ephemeralOwner == one.session_id == one.client.client_id[0], "kazoo has lost a session"
        wait_until(lambda one=one: one.seen == signal)
    for one in holders:
        one.release.set()
    wait_until(
        lambda: (
            not any(contender.holds for contender in holders)
            and sum(contender.holds for contender in found) >= 2
        )
    )
