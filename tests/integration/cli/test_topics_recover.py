"""The output and the exit codes of `coord topics recover`."""

from __future__ import annotations

import json
import re
import shlex
import signal
import subprocess
from contextlib import ExitStack, suppress
from threading import Thread
from uuid import uuid4

import pytest
import trio

from coord import ACL, Id, Perms, blocking
from coord.wire.records import Op
from tests.support.proxy import open_proxy
from tests.support.waiting import WAIT_SECONDS
from tests.unit.recipes.kafka.sample_inventories import inventory, log


@pytest.mark.slow
def test_a_skipped_topic_fails_the_command_but_not_the_other_topics(run, tmp_path):
    file, chroot = tmp_path / "1.json", f"--chroot /{uuid4().hex}"
    line = f"topics recover {file} --brokers 1,2 --lost 2 --json {chroot}"
    assert f"cannot read the inventory {file}" in run(line).err
    file.write_bytes(inventory(1, [log(), log(topic="gap", topic_id="B", partition=1)]))
    for flag in ("", "--execute"):
        ran = run(f"{line} {flag}")
        *_, summary = map(json.loads, ran.out.splitlines())
        assert (ran.code, summary) == (1, {"partitions": 1, "skipped": 1, "executed": bool(flag)})
        assert ("orders" in run(f"topics list {chroot}").out) == bool(flag)


@pytest.fixture
def chroot():
    """A path that a printed command must quote."""
    return f"/shop {uuid4().hex}"


@pytest.fixture
def recover(tmp_path, chroot):
    """Writes the inventories of brokers 1 and 2, and returns a command line that declares broker 3 lost."""

    def line(assignment, topic="orders", cluster_ids=("shop", "shop")):
        files = []
        for broker, cluster_id in enumerate(cluster_ids, 1):
            logs = [log(topic=topic, partition=n) for n, ids in enumerate(assignment) if broker in ids]
            files.append(tmp_path / f"{broker}.json")
            files[-1].write_bytes(inventory(broker, logs, cluster_id=cluster_id))
        return f"topics recover --chroot '{chroot}' --brokers 1,2,3 --lost 3 {files[0]} {files[1]}"

    return line


def printed_command(text):
    (line,) = re.findall(r"`coord (.+?)`", text)
    return line


@pytest.mark.slow
@pytest.mark.parametrize("topic", ["orders", "-orders"])
def test_the_printed_command_adds_the_missing_replicas(ok, server, recover, chroot, topic):
    line = recover([(2, 3), (1, 2), (3, 1)], topic)
    for flag in ("", "--execute", "--execute"):
        text = ok(f"{line} {flag}")
        assert f"have 2 replicas, but these have fewer: {topic}-0, {topic}-2\n" in text
    repair = printed_command(text)
    assert json.loads(ok(f"{line} --json").splitlines()[-1])["shortages"] == [
        {"topic": topic, "partitions": [0, 2], "replication_factor": 2, "command": f"coord {repair}"}
    ]
    listing = f"topics list --chroot '{chroot}'"
    assert "replication factor 1 to 2" in ok(listing)
    assert json.loads(ok(f"{listing} --json"))["replication_factor"] == 1

    def control(registry, controller):
        with suppress(blocking.ClientClosed):
            registry.run_controller(1, controller.run)

    with blocking.connect(server) as zk, ExitStack() as brokers:
        for broker in (1, 2):
            brokers.enter_context(blocking.BrokerRegistry(zk, chroot).register(blocking.BrokerInfo(broker)))
        with blocking.connect(server) as own:
            controller = blocking.Controller(own, chroot, assume_in_sync=True)
            thread = Thread(target=control, args=(blocking.BrokerRegistry(own, chroot), controller))
            thread.start()
            topics = blocking.Topics(zk, chroot)
            topics.wait_for_leaders(topic, timeout=WAIT_SECONDS)
            assert "submitted 2 moves" in ok(repair)
            topics.wait_for_moves(timeout=WAIT_SECONDS)
            assert [sorted(replicas) for replicas in topics.assignments().values()] == [[1, 2]] * 3
            assert ok(listing) == f"{topic}  3 partitions  replication factor 2\n"
        thread.join()


def test_a_recovery_without_a_shortage_only_advises_against_unclean_elections(ok, recover):
    text = ok(f"{recover([(1, 2), (2, 1)])} --execute")
    assert "without Controller(unclean=True)" in text
    assert "warning" not in text
    assert text.endswith("\nrecovered 2 partitions\n")


@pytest.mark.slow
@pytest.mark.parametrize("cluster_id", ["shop", "-it's"])
def test_the_printed_command_replaces_a_wrong_cluster_id(ok, refused, recover, chroot, cluster_id):
    ok(f"topics cluster-id other --chroot '{chroot}'")
    line = f"{recover([(1, 2)], cluster_ids=[cluster_id] * 2)} --execute"
    assert ok(printed_command(refused(line)[1])) == f"{cluster_id}\n"
    assert "recovered 1 partition" in ok(line)


def test_inventories_of_two_clusters_are_no_reason_to_replace_the_id(ok, refused, recover, chroot):
    ok(f"topics cluster-id shop --chroot '{chroot}'")
    _, message = refused(recover([(1, 2)], cluster_ids=["staging", "shop"]))
    assert "replace the files" in message
    assert "--force" not in message


def test_a_refused_write_says_that_the_brokers_must_stay_stopped(run, server, recover, chroot):
    with blocking.connect(server) as zk:
        zk.ensure_path(f"{chroot}/cluster")
        zk.set_acl(f"{chroot}/cluster", [ACL(Perms.READ, Id("world", "anyone"))])
    ran = run(f"{recover([(1, 2)])} --execute")
    assert ran.code == 4
    assert "keep all brokers stopped" in ran.err


@pytest.mark.slow
async def test_an_interrupted_recovery_says_that_the_brokers_must_stay_stopped(server, command, recover):
    async with open_proxy(server) as proxy:
        is_writing = proxy.hold(Op.MULTI)
        words = [*command[:-1], proxy.hosts, *shlex.split(recover([(1, 2)])), "--execute"]
        with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as process:
            try:
                with trio.fail_after(WAIT_SECONDS):
                    await is_writing.wait()
                    process.send_signal(signal.SIGTERM)
                    message = await trio.to_thread.run_sync(process.stderr.readline, abandon_on_cancel=True)
                    proxy.let_pass()
                    code = await trio.to_thread.run_sync(process.wait, abandon_on_cancel=True)
            finally:
                process.kill()
    assert code == 128 + signal.SIGTERM
    assert "keep all brokers stopped until you have repeated this command" in message
