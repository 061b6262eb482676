"""Changes an ensemble's members through kazoo."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NewConfigNoQuorumError

from tests.support.waiting import WAIT_SECONDS, wait_until


@contextmanager
def client(hosts: str) -> Iterator[KazooClient]:
    zk = KazooClient(hosts, timeout=60)
    zk.start(WAIT_SECONDS)
    try:
        yield zk
    finally:
        zk.stop()
        zk.close()


def change(hosts: str, joining: str | None = None, leaving: str | None = None) -> list[int]:
    """Repeat the change until it is made, since new voters may have to catch up. Return the ids in the new
    list, also if the connection was lost."""

    def attempt() -> tuple[bytes, object] | None:
        try:
            return zk.reconfig(joining=joining, leaving=leaving, new_members=None)
        except NewConfigNoQuorumError:
            return None
        except KazooException:
            zk.retry(zk.sync, "/zookeeper/config")
            return zk.retry(zk.get, "/zookeeper/config")

    with client(hosts) as zk:
        data, _ = wait_until(attempt, "the new voters catch up")
    return [int(number) for number in re.findall(r"^server\.(\d+)=", data.decode(), re.MULTILINE)]
