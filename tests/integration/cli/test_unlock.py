"""`coord unlock`: its options, exit codes and messages."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress

import pytest

from coord import ACL, Perms, blocking
from coord.wire.records import ANYONE, in_hex
from tests.integration.cli.results import Coord, Ran, Refused
from tests.integration.cli.test_run_locked import begin, ended, in_line
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import wait_until

GUID = "0" * 32


@pytest.mark.slow
def test_a_revocable_command_is_stopped(lasting: ThreadedServer, ok: Coord) -> None:
    holder = begin(lasting, "lock", "--revocable", "/unlock/revocable", "sleep", "600")
    wait_until(lambda: in_line(lasting, "/unlock/revocable"))
    told = json.loads(ok("unlock --json /unlock/revocable"))
    assert (len(told["released"]), told["deleted"], told["holding"]) == (1, [], [])
    assert ended(holder) == (143, "")


@pytest.mark.slow
def test_exit_codes_and_messages(server: str, run: Callable[[str], Ran], refused: Refused) -> None:
    with blocking.connect(server) as zk, suppress(blocking.LockLost), blocking.Lock(zk, "/unlock/a", b"a\nb"):
        session = in_hex(zk.session.id)
        asked = run("--timeout 4 unlock /unlock/a")
        assert asked.code == 1
        assert asked.out.startswith("a·b (")
        assert asked.out.endswith(f"session {session}) was asked, but still holds /unlock/a\n")
        assert "stop its process, or delete its znode with --force" in asked.err
        assert refused("unlock --session 12 /unlock/a")[0] == 2
        assert refused("unlock --force --session 0xffffffffffffffff /unlock/a") == (
            1,
            "session 0xffffffffffffffff does not hold /unlock/a; `coord locks` shows the current holder",
        )
        forced = run(f"shell -c 'unlock --force --session {session} /unlock/a'")
        assert forced.code == 0
        assert "can overlap with that of the next holder" in forced.err
    assert refused("unlock /unlock/a")[0] == 1
    assert refused("unlock no-slash")[0] == 2


@pytest.mark.parametrize("option", ["", "--force"])
def test_missing_permission_is_reported(server: str, run: Callable[[str], Ran], option: str) -> None:
    with blocking.connect(server) as zk:
        path = zk.create("/unlock-denied-", acl=[ACL(Perms.READ | Perms.CREATE, ANYONE)], sequential=True)
        znode = zk.create(f"{path}/{GUID}__lock__0000000000", acl=[ACL(Perms.READ, ANYONE)], ephemeral=True)
        ran = run(f"unlock {option} {path}")
        assert (ran.code, ran.out) == (4, "")
        assert zk.get(znode)[0] == b""
