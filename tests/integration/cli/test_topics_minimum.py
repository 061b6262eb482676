"""What the commands say about the brokers' `min_in_sync`, and that they say nothing without one."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.integration.cli.test_topics import controlled_cluster
from tests.integration.cli.test_topics_eligible import start
from tests.integration.cli.test_writing_commands import full_output
from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.slow

SMALL_TOPICS = [
    "create a --partitions 2 --replication-factor 1",
    "create a --replica-assignment 1,2",
    "move t-0 1",
    "plan --topic t --replication-factor 1",
]


@pytest.fixture
def brokers(server, run, request):
    """Five brokers with the minimum 2, unless the test has another, and the topic `t` on three of them."""
    with controlled_cluster(server, run) as cluster:
        cluster.stop(1, 2, 3)
        for broker in range(1, 6):
            start(cluster, broker, min_in_sync=getattr(request, "param", 2))
        cluster.create("t", "1:2:3")
        yield cluster


def catch_up(brokers, follower):
    state = brokers.topics.state(("t", 0))
    brokers.topics.change_isr(("t", 0), leader=state.leader, leader_epoch=state.leader_epoch, add=[follower])


def begin_move(brokers):
    """Begin a move in which only broker 1 and the added broker 4 are in sync."""
    brokers.stop(2, 3)
    brokers.until_shown("isr 1 ")
    brokers.lines("move t-0 1,4,5")
    brokers.until_shown("to catch up")
    catch_up(brokers, 4)


def test_a_topic_with_too_few_replicas_is_shown(brokers, run):
    brokers.lines("describe")
    brokers.create("single", "1")
    line = "single-0  replicas 1  leader 1  epoch 0  isr 1  under-min-isr (min_in_sync 2)"
    summary = "2 partitions: 0 offline, 0 under-replicated, 0 moving, 1 under-min-isr"
    assert brokers.lines("describe --under-min-isr", 1) == [line, summary]
    partition, total = brokers.json("describe single", 1)
    assert (partition["under_min_isr"], partition["min_in_sync"]) == (True, 2)
    assert (total["under_min_isr"], total["problems"]) == (1, 0)
    assert brokers.lines("describe --offline --under-replicated --moving") == [summary]
    assert "single  1 partition  replication factor 1  1 under-min-isr" in brokers.lines("list")
    listing = run(f"brokers --chroot {brokers.chroot}")
    assert listing.code == 0
    assert listing.out.count("min_in_sync 2") == 5
    assert listing.out.endswith("under-min-isr: single-0\n")
    first, *_, last = map(json.loads, run(f"--json brokers --chroot {brokers.chroot}").out.splitlines())
    assert (first["min_in_sync"], last["under_min_isr"]) == (2, [["single", 0]])


def test_only_the_leaders_minimum_counts(brokers):
    start(brokers, 6, min_in_sync=3)
    brokers.stop(3)
    assert brokers.topics.describe().under_min_isr == []
    brokers.stop(2)
    assert brokers.topics.describe().under_min_isr == [("t", 0)]
    brokers.stop(1)
    assert brokers.topics.describe().under_min_isr == [], "an offline partition has no minimum"


@pytest.mark.parametrize("line", SMALL_TOPICS)
def test_too_few_replicas_get_one_warning(brokers, line):
    ran = brokers.run(line)
    assert ran.code == 0
    assert ran.err.count("acknowledges no writes while its leader has min_in_sync=2") == 1


def test_enough_replicas_get_no_warning(brokers):
    for line in (
        "create a --replica-assignment 1:2",
        "plan --topic t --replication-factor 2",
        "move t-0 1,2",
    ):
        assert brokers.run(line).err == ""


@pytest.mark.parametrize("brokers", [1], indirect=True)
@pytest.mark.parametrize("line", SMALL_TOPICS)
def test_without_a_minimum_nothing_mentions_it(brokers, run, line):
    ran = brokers.run(line)
    assert (ran.code, ran.err) == (0, "")
    text = (
        brokers.run("describe").out + brokers.run("list").out + run(f"brokers --chroot {brokers.chroot}").out
    )
    assert "min" not in text


@pytest.mark.parametrize("brokers", [1], indirect=True)
def test_without_a_minimum_a_cancellation_does_not_wait(brokers):
    begin_move(brokers)
    assert brokers.lines("cancel t-0") == ["cancelled the move of t-0"]
    brokers.lines(f"wait --moves --timeout {WAIT_SECONDS}")


def test_a_cancellation_names_the_awaited_brokers(brokers):
    begin_move(brokers)
    obstacle = "waiting for 1 of the brokers 2, 3 to register"
    assert brokers.lines("cancel t-0") == [
        f"requested the cancellation of the move of t-0, which is {obstacle}"
    ]
    brokers.until_shown(obstacle)
    assert obstacle in brokers.run("wait --moves --timeout 0").err
    start(brokers, 2)
    brokers.until_shown("waiting for broker 2 to catch up")


def test_a_cancellation_without_added_replicas_does_not_wait(brokers):
    brokers.stop(2, 3)
    brokers.until_shown("isr 1 ")
    brokers.lines("move t-0 1,2")
    brokers.until_shown("to register")
    assert brokers.lines("cancel t-0") == ["cancelled the move of t-0"]


def test_an_unwritable_warning_does_not_stop_the_command(brokers, server):
    words = ["--server", server, "topics", "--chroot", brokers.chroot, *SMALL_TOPICS[0].split()]
    with full_output() as errors:
        subprocess.run(
            [sys.executable, "-m", "coord", *words], stderr=errors, timeout=WAIT_SECONDS, check=True
        )
    assert "a" in brokers.topics.records()


def test_a_cancellation_with_enough_replicas_does_not_wait(brokers):
    brokers.lines("move t-0 1,4")
    brokers.until_shown("to catch up")
    assert brokers.lines("cancel t-0") == ["cancelled the move of t-0"]


@pytest.mark.parametrize(
    ("line", "replicas"), [("move t-0 1,4", [1, 4]), ("plan --drain 2,3 --execute", [1, 4, 5])]
)
def test_a_cancellation_that_waits_for_lost_brokers_can_be_replaced(brokers, line, replicas):
    begin_move(brokers)
    brokers.lines("cancel t-0")
    brokers.until_shown("brokers 2, 3 to register")
    brokers.lines(line)
    if 5 in replicas:
        brokers.until_shown("waiting for broker 5 to catch up")
        catch_up(brokers, 5)
    brokers.lines(f"wait --moves --timeout {WAIT_SECONDS}")
    partition, _ = brokers.json("describe")
    assert sorted(partition["replicas"]) == sorted(partition["isr"]) == replicas
