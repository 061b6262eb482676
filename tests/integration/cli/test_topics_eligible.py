"""What the commands say about an offline partition with eligible replicas."""

from __future__ import annotations

import json
from contextlib import ExitStack, suppress
from threading import Thread

import pytest

from coord import ACL, Id, Perms, blocking
from tests.integration.cli.test_topics import Cluster


def start(cluster, broker, disk_id="first", min_in_sync=2):
    info = blocking.BrokerInfo(broker)
    registration = cluster.registry.register(info, disk_id=disk_id, min_in_sync=min_in_sync)
    cluster.brokers[broker] = ExitStack()
    cluster.brokers[broker].enter_context(registration)


def control_until(server, cluster, text):
    """Run a controller until `describe` shows `text`."""
    with blocking.connect(server) as zk:

        def control():
            with suppress(blocking.ClientClosed):
                controller = blocking.Controller(zk, cluster.chroot)
                blocking.BrokerRegistry(zk, cluster.chroot).run_controller(1, controller.run)

        thread = Thread(target=control)
        thread.start()
        cluster.until_shown(text)
    thread.join()


@pytest.fixture
def offline(server, run, request):
    """A cluster without a controller, whose brokers have failed in the order 3, 2, 1."""
    with blocking.connect(server) as zk:
        cluster = Cluster(zk, run)
        for broker in (1, 2, 3):
            start(cluster, broker, min_in_sync=getattr(request, "param", 2))
        cluster.topics.create("t", {0: (1, 2, 3)})
        control_until(server, cluster, "isr 1,2,3")
        for broker, text in [(3, "isr 1,2 "), (2, "isr 1 "), (1, "leader none")]:
            cluster.stop(broker)
            control_until(server, cluster, text)
        yield cluster
        cluster.stop(*cluster.brokers)
        zk.delete_recursive(cluster.chroot)


def test_the_commands_name_the_brokers_that_can_return(offline, run):
    start(offline, 3)
    advice = "start one of the brokers 1, 2"
    assert advice in offline.run("describe").out
    assert advice in run(f"brokers --chroot {offline.chroot}").out
    assert advice in offline.run("wait --leaders t --timeout 2").err
    preview = offline.run("elect t-0")
    assert advice in preview.out
    assert "--force" in preview.err


def test_a_partition_that_waits_for_an_eligible_replica_is_not_called_damaged(offline, run):
    assert "damaged" not in run(f"brokers --chroot {offline.chroot}").out
    assert json.loads(run(f"--json brokers --chroot {offline.chroot}").out)["problems"] == ["t-0"]


def test_force_is_not_advised_before_an_automatic_election(offline, server):
    start(offline, 2)
    preview = offline.run("elect t-0")
    assert preview.code == 1
    assert "needs no unclean election: the controller can elect broker 2" in preview.err
    assert "--force" not in preview.out + preview.err
    assert "--force" in offline.run("elect t-0 --broker 2 --leader-epoch 99").err
    control_until(server, offline, "leader 2")
    assert offline.topics.describe().problems == []


def test_an_eligible_replica_is_named_after_the_last_in_sync_disk_is_lost(offline, server):
    start(offline, 1, disk_id="second")
    control_until(server, offline, "isr none")
    ((_, problem),) = offline.topics.describe().problems
    assert "start broker 2" in problem
    assert "coord topics elect" not in problem


def test_a_replica_with_another_disk_is_not_named(offline):
    start(offline, 2, disk_id="second")
    assert "start broker 1, or elect" in offline.run("describe").out
    assert "--force" in offline.run("elect t-0").err


def test_a_replica_without_a_minimum_has_to_register_one(offline):
    start(offline, 2, min_in_sync=1)
    assert "start broker 1, or restart broker 2 with min_in_sync" in offline.run("describe").out
    assert "--force" in offline.run("elect t-0").err


@pytest.mark.parametrize("offline", [1], indirect=True)
def test_an_offline_partition_is_no_problem_without_the_option(offline):
    assert offline.topics.describe().problems == []
    assert offline.run("describe --moving").code == 0


def test_the_commands_do_not_need_the_permission_to_read_the_minimums(offline):
    start(offline, 3)
    offline.lines("move t-0 1,3")
    ids = f"{offline.chroot}/brokers/ids"
    unreadable = [ACL(Perms.ALL & ~Perms.READ, Id("world", "anyone"))]
    offline.zk.set_acl(f"{ids}/3", unreadable)
    described = offline.run("describe")
    created = offline.run("create a --replica-assignment 3")
    offline.zk.set_acl(ids, unreadable)
    cancelled = offline.run("cancel t-0")
    for path in (ids, f"{ids}/3"):
        offline.zk.set_acl(path, [ACL(Perms.ALL, Id("world", "anyone"))])
    assert "1 partition: 1 offline" in described.out
    assert (created.code, created.err) == (0, "")
    assert (cancelled.code, cancelled.out) == (0, "cancelled the move of t-0\n")
