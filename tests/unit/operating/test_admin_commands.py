"""The admin commands return the same fields as Apache ZooKeeper's, and reveal no secrets."""

from __future__ import annotations

from typing import Any

import pytest

from coord.config import Config, Member
from coord.config.key_parser import without_secrets
from coord.config.membership import Membership
from coord.operating.admin.commands import COMMANDS, NOT_SERVING, IncrementalValue, run_command
from coord.operating.admin.readiness import why_not_ready
from coord.replica.stats import ConnectionStats, Summary
from coord.wire.records import Op
from tests.unit.operating.fake_view import Connection, FakeView

SESSION = 0x100001871150000
MEMBERS = {
    1: Member("10.0.0.1", 2888, 3888, client_address=("", 2181)),
    2: Member("10.0.0.2", 2888, 3888),
    3: Member("fd00::3", 2888, 3888, "observer"),
}


def ask(name: str, view: FakeView | None = None, **arguments: str) -> dict[str, Any]:
    """Run a command, and return its result as the port would send it."""

    def value(one: Any) -> Any:
        if isinstance(one, IncrementalValue):
            return one.join(list(one.parts))
        if isinstance(one, dict):
            return {key: value(each) for key, each in one.items()}
        return one() if callable(one) else one

    found: dict[str, Any] = value(run_command(name, view or FakeView(), arguments))
    return found


def a_member(**more: Any) -> FakeView:
    config = Config(members=MEMBERS, my_id=1)
    return FakeView(config, Membership(MEMBERS), peer_state="following - broadcast", mode="follower", **more)


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_every_answer_ends_with_command_and_error(name: str) -> None:
    found = ask(name, a_member())
    assert {*found} >= {"command", "error"}
    assert found["command"] == COMMANDS[name].names[0]
    if name not in ("set_trace_mask", "stmk"):
        assert list(found)[-2:] == ["command", "error"]
        assert found["error"] is None


def test_errors_are_answers() -> None:
    assert ask("wchx") == {"command": "wchx", "error": "Unknown command: wchx"}
    looking = FakeView(is_serving=False)
    assert ask("srvr", looking) == {"command": "srvr", "error": NOT_SERVING}
    assert ask("mntr", looking)["error"] is None
    assert run_command("mntr", None, {}) == {"command": "mntr", "error": NOT_SERVING}
    assert ask("leader") == {"error": "server is not initialized", "command": "leader"}


def test_the_trace_mask_is_a_number() -> None:
    view = FakeView()
    assert ask("stmk", view)["error"] == "setTraceMask requires long traceMask argument"
    assert ask("stmk", view, traceMask="x")["error"] == "setTraceMask requires long traceMask argument, got x"
    assert ask("stmk", view, traceMask="5")["tracemask"] == 5
    assert ask("gtmk", view)["tracemask"] == 5


def test_connections_are_told_apart_by_their_port() -> None:
    stats = ConnectionStats(1795356712926, 7, 7, Op.GET_CHILDREN2, 6, 5, 1629747, Summary(7, 24, 0, 8, 1))
    plain = Connection(("127.0.0.1", 40816), SESSION, stats=stats)
    view = FakeView(connections=(plain, Connection(("::1", 40864), stats=ConnectionStats(0, is_secure=True))))
    found = ask("cons", view)
    assert found["connections"] == [
        {
            "remote_socket_address": "127.0.0.1:40816",
            "interest_ops": 1,
            "outstanding_requests": 0,
            "packets_received": 7,
            "packets_sent": 7,
            "session_id": SESSION,
            "last_operation": "GETC",
            "established": 1795356712926,
            "session_timeout": 10000,
            "last_cxid": 6,
            "last_zxid": 5,
            "last_response_time": 1629747,
            "last_latency": 1,
            "min_latency": 0,
            "avg_latency": 3,
            "max_latency": 8,
        }
    ]
    assert [each["remote_socket_address"] for each in found["secure_connections"]] == ["[::1]:40864"]
    brief = ask("stat", view)["connections"][0]
    assert list(brief) == list(found["connections"][0])[:5]


def test_watches_and_ephemerals_are_grouped() -> None:
    view = FakeView(watched_paths={"/a": [1, 2], "/b": [1]}, ephemerals={1: {"/e"}, 2: set()})
    assert ask("wchc", view)["session_id_to_watched_paths"] == {1: ["/a", "/b"], 2: ["/a"]}
    assert ask("wchp", view)["path_to_session_ids"] == {"/a": [1, 2], "/b": [1]}
    view.expiries = [(1, 5000), (2, 7000), (3, 5000)]
    found = ask("dump", view)
    assert found["expiry_time_to_session_ids"] == {5000: [1, 3], 7000: [2]}
    assert found["session_id_to_ephemeral_paths"] == {1: ["/e"]}


def test_a_member_knows_its_ensemble() -> None:
    follower = a_member(leader=2, zxid=0x10000001A)
    assert ask("lead", follower) == {
        "is_leader": False,
        "leader_id": 2,
        "leader_ip": "10.0.0.2",
        "command": "leader",
        "error": None,
    }
    assert ask("voting_view", follower)["current_config"] == {
        1: {
            "server_addresses": ["10.0.0.1:2888"],
            "election_addresses": ["10.0.0.1:3888"],
            "client_address": "0.0.0.0:2181",
            "learner_type": "participant",
        },
        2: {
            "server_addresses": ["10.0.0.2:2888"],
            "election_addresses": ["10.0.0.2:3888"],
            "client_address": "",
            "learner_type": "participant",
        },
    }
    state = ask("zabstate", follower)
    assert (state["last_zxid"], state["zab_epoch"], state["zab_counter"]) == ("0x10000001a", 1, 26)
    assert (state["voting"], state["zabstate"]) == (True, "broadcast")
    assert state["quorum_address"] == {"all_addresses": ["10.0.0.1:2888"], "one": "10.0.0.1:2888"}
    assert ask("obsr", a_member(observers={3: 7}))["observers"] == [{"sid": 3, "last_zxid": 7}]


MISNAMED = ("zookeeper.DigestAuthenticationProvider.superDigest", "superdigest", "superDigets")
"""These keys have no effect, but their values may be real secrets."""
MISSPELT = ("zookeeper.ssl.keyStore.password", "ssl.keyStore.pasword", "ssl.trustStore.passwd")


def test_nothing_shows_a_secret() -> None:
    digest = "super:xQJmxLMiHGwaqBvst5y6rkB6HQs="
    lines = ["clientPort=2181", f"DigestAuthenticationProvider.superDigest={digest}"]
    lines += [f"{name}={digest}" for name in MISNAMED]
    lines += [f"{name}=sesame" for name in MISSPELT]
    lines += ["ssl.keyStore.password=\\", "  sesame", "ssl.keyStore.passwordPath=/pw"]
    view = FakeView(Config(super_digest=digest, text=without_secrets("\n".join(lines))))
    for name in ("icfg", "sysp", "envi", "conf"):
        shown = str(ask(name, view))
        assert digest not in shown
        assert "sesame" not in shown
    assert ask("icfg", view)["initial_configuration"].splitlines() == [
        "clientPort=2181",
        "DigestAuthenticationProvider.superDigest=***",
        *(f"{name}=***" for name in (*MISNAMED, *MISSPELT)),
        "ssl.keyStore.password=***",
        "ssl.keyStore.passwordPath=/pw",
    ]


@pytest.mark.parametrize(
    ("view", "reason"),
    [
        (FakeView(), ""),
        (None, "the server is loading its data or waiting for its disk"),
        (FakeView(is_draining=True), "the server is shutting down"),
        (FakeView(is_read_only=True), "there is no quorum; only read-only clients are served"),
        (FakeView(is_serving=False), "there is no leader"),
        (FakeView(awaits_vote=True), "this member has no vote yet"),
        (FakeView(is_serving=False, leader=2), "this member is synchronizing with its leader"),
    ],
)
def test_a_server_is_ready_only_while_clients_would_be_served(view: FakeView | None, reason: str) -> None:
    assert why_not_ready(view) == reason
