"""Every call of a recipe that can wait, for the checks of `Rule.CONVENTIONS`.

A call that waits for other participants is in `WAITING_CALLS`. Every other asynchronous method must be in
`OTHER_CALLS`, with the reason, so a new method fails a test until it is in one of them.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

import trio

from tests.conformance import adapters


def _recipe(adapter):
    return nullcontext(adapter.make())


@dataclass(frozen=True)
class WaitingCall:
    """One way to wait. The functions take the actor's adapter, and work in all flavors."""

    name: str
    """The class and the method that take the options, or the name of a function."""
    adapter: type
    invoke: Callable[..., Any] | None = None
    """Takes the adapter, the target and the options, and makes the call. By default it calls the method."""
    target: Callable[[Any], Any] = _recipe
    """Returns a context manager that yields the object whose method is called."""
    options: tuple[str, ...] = ("timeout", "wait")
    """The options in trio and asyncio. In threads, every call also has `timeout`."""
    allow: str = "allow"
    """The peer's program that makes the resource free."""
    await_allow: str | None = None
    """The peer's program whose body starts once `allow` has taken effect, if `allow` keeps running."""
    occupy: str | None = "occupy"
    """The peer's program that makes the resource busy, or None if it is busy until `allow` runs."""
    zero_error: type[Exception] = trio.TooSlowError
    """What a timeout of 0 raises if the resource is busy."""
    is_exclusive: bool = False
    """Whether a second call inside the block of the first would wait for it."""
    acquires: bool = True
    """Whether the result stands for something that was acquired, and must therefore be truthy."""
    waits_for_contention: bool = False
    """Whether the attempt fails only after `CONTENTION_SECONDS`, given how the peer occupies the resource."""
    sends_requests: bool = True
    """Whether the call itself asks the server. If not, it waits for a change of local state."""
    checks_session: bool = True
    """Whether the call gets a grant, for which the client must confirm that its session is alive."""
    arrival_znode: str | None = None
    """The znode below the recipe's path that the call changes, if `target` sends requests before it."""

    @property
    def method(self):
        return self.name.rpartition(".")[2]

    def make(self, adapter, target, *args, **options):
        if self.invoke is None:
            return getattr(target, self.method)(*args, **options)
        return self.invoke(adapter, target, *args, **options)


def _with_default(name, adapter, construct):
    """The constructor's `timeout`, for which 0 has always meant ``wait=False``."""
    return WaitingCall(
        f"{name}.__init__",
        adapter,
        lambda own, _, **options: construct(getattr(own.api, name), own.zk, own.path, **options).acquire(),
        options=("timeout",),
        zero_error=trio.WouldBlock,
    )


def _decorator(name, adapter, *arguments):
    def invoke(own, _, **options):
        return getattr(own.api, name)(own.zk, own.path, *arguments, **options)(own.body)(None)

    return WaitingCall(name, adapter, invoke, zero_error=trio.WouldBlock, acquires=False)


def _registry(own):
    return own.api.BrokerRegistry(own.zk, own.path)


def _registered_broker(own):
    return _registry(own).register(own.api.BrokerInfo(id=2, listeners=[("PLAINTEXT", "host", 9092)]))


def _topics_call(method, *arguments, **keywords):
    """A call that waits until a controller has done the work that `adapters.Topics.occupy` requests."""
    return WaitingCall(
        f"Topics.{method}",
        adapters.Topics,
        lambda _, topics, **options: getattr(topics, method)(*arguments, **keywords, **options),
        options=("timeout",),
        allow="control",
        await_allow="await_control",
        acquires=False,
        checks_session=False,
    )


WAITING_CALLS = [
    WaitingCall("Lock.acquire", adapters.Lock, is_exclusive=True),
    WaitingCall("ReadLock.acquire", adapters.ReadLock),
    WaitingCall("WriteLock.acquire", adapters.WriteLock, is_exclusive=True),
    WaitingCall("MultiLock.acquire", adapters.MultiLock, is_exclusive=True),
    WaitingCall("Semaphore.acquire", adapters.Semaphore, is_exclusive=True),
    WaitingCall("ContenderQueue.acquire", adapters.ContenderQueue, is_exclusive=True),
    WaitingCall("Election.lead", adapters.ElectionLead, is_exclusive=True),
    WaitingCall(
        "Once.turn",
        adapters.OnceTurn,
        lambda _, job, **options: job.turn("tuesday", **options),  # the peer runs Monday's turn
        is_exclusive=True,
    ),
    WaitingCall("Queue.take", adapters.QueueTake),
    WaitingCall("RateLimiter.acquire", adapters.RateLimiter, checks_session=False),
    WaitingCall("MultiRateLimiter.acquire", adapters.MultiRateLimiter, checks_session=False),
    WaitingCall("DoubleBarrier.enter", adapters.DoubleBarrier, options=("timeout",)),
    WaitingCall("CyclicBarrier.enter", adapters.CyclicBarrier, options=("timeout",)),
    WaitingCall(
        "BarrierMember.wait",
        adapters.CyclicBarrierWait,
        target=lambda own: own.member_after_the_peer(),
        arrival_znode="cyclic-barrier/waits",
        options=("timeout",),
        acquires=False,
        checks_session=False,
    ),
    WaitingCall(
        "BrokerRegistry.leave",
        adapters.Controller,
        lambda own, broker, **options: _registry(own).leave(broker, **options),
        target=_registered_broker,
        options=("timeout",),
        allow="use",
        occupy=None,
        acquires=False,
        waits_for_contention=True,
        checks_session=False,
    ),
    _topics_call("wait_for_leaders", "orders"),
    _topics_call("wait_for_moves"),
    _topics_call("wait_for_deletion", "old"),
    _topics_call("execute_plan", [(("moved", number), (1, 2), (2, 1)) for number in (0, 1)], batch_size=1),
    _with_default("Lock", adapters.Lock, lambda lock, *args, **options: lock(*args, **options)),
    _with_default(
        "ReadWriteLock", adapters.ReadLock, lambda both, *args, **options: both(*args, **options).read
    ),
    _with_default(
        "Semaphore", adapters.Semaphore, lambda permits, *args, **options: permits(*args, 1, **options)
    ),
    _decorator("with_lock", adapters.Lock),
    _decorator("with_semaphore", adapters.Semaphore, 1),
    # The following calls have a timeout only in threads.
    WaitingCall("Barrier.wait", adapters.Barrier, options=(), checks_session=False),
    *(
        WaitingCall(
            f"{adapter.recipe}.{method}",
            adapter,
            options=(),
            acquires=method == "take",
            waits_for_contention=True,
        )
        for adapter in (adapters.Lease, adapters.MultiLease)
        for method in ("take", "release")
    ),
    WaitingCall(
        "Election.run",
        adapters.ElectionRun,
        lambda own, election, **options: election.run(own.body, **options),
        options=(),
    ),
    WaitingCall(
        "Once.run",
        adapters.OnceRun,
        lambda own, job, **options: job.run(own.body, "tuesday", **options),
        options=(),
    ),
    WaitingCall(
        "BrokerRegistry.run_controller",
        adapters.Controller,
        lambda own, _, **options: _registry(own).run_controller(2, own.body, **options),
        options=(),
    ),
    WaitingCall(
        "CachedTree.until",
        adapters.Cache,
        lambda _, tree, **options: tree.until(len, **options),
        target=lambda own: own.make(),
        options=(),
        allow="change",
        occupy=None,
        acquires=False,
        sends_requests=False,
        checks_session=False,
    ),
    WaitingCall(
        "LiveConfig.wait_value",
        adapters.WatchConfig,
        lambda _, config, **options: config.wait_value(lambda value: value == 1, **options),
        target=lambda own: own.api.watch_config(own.zk, own.path, default=0),
        options=(),
        acquires=False,
        sends_requests=False,
        checks_session=False,
    ),
]

OTHER_CALLS = {
    "It waits only for the server.": """
        Barrier.close Barrier.closed Barrier.open BrokerRegistry.brokers CollectedWrites.commit
        Consumption.commit ContenderQueue.contenders Counter.add Counter.compare_and_set Counter.set
        Counter.update Counter.value Discovery.instances Discovery.names DoubleBarrier.participants
        Election.contenders
        Election.request_release EphemeralNode.update FencedTransaction.commit Grant.verify Item.set_aside
        Item.verify Lease.current Lock.contenders Lock.locked Lock.request_release Membership.update
        MultiLease.holders Party.members Queue.aside Queue.put Queue.put_all Queue.put_back Queue.size
        Queue.pending Queue.remove Queue.held Queue.status Queue.force_release Queue.put_back_all
        Queue.remove_aside RateLimiter.pause RateLimiter.remaining Reservation.settle
        Queue.put_in ReadLock.contenders ReadLock.locked ReadLock.request_release ReadWriteLock.contenders
        ReadWriteLock.downgrade Run.verify RunTransaction.commit Semaphore.contenders Semaphore.holders
        Semaphore.set_limit ServiceMember.update Term.verify Timetable.history Timetable.jobs Timetable.pause
        Timetable.remove Timetable.resume Timetable.skip Timetable.start Topics.add_partitions
        Topics.assignments Topics.cancel_reassignment Topics.change_isr Topics.create Topics.delete
        Topics.elect_preferred Topics.reassign Topics.records Topics.settle Topics.state Topics.states
        Topics.describe Topics.elect_unclean Topics.extend Topics.plan_moves Topics.recover
        BrokerRegistry.cluster_id BrokerRegistry.retire BrokerRegistry.set_cluster_id
        BarrierMember.verify Controller.standby PartitionGrant.change_isr PartitionGrant.verify
        Topics.view WriteLock.contenders WriteLock.locked WriteLock.request_release
        BrokerRegistry.watch Topics.router Topics.watch CacheEvents.aclose PartyChanges.aclose
        ServiceChanges.aclose""",
    "It has no timeout. It waits for a former owner of its name for a limited time.": """
        BrokerRegistry.register Discovery.register EphemeralNode.keep Party.join""",
    "It runs until it is cancelled or stopped, so a timeout limits its running time.": """
        BrokerRegistry.run_cleanup BrokerRegistry.run_leader Controller.run Partitioner.run Queue.run
        Timetable.run""",
    "It waits for an event, and not for a resource that can be free.": """
        CacheEvents.receive Grant.wait_lost Grant.wait_revoked LiveConfig.eventual_values
        LiveConfig.transitions LiveConfig.wait_transition PartyChanges.receive ServiceChanges.receive
        PartitionGrant.wait_lost PartitionGrant.wait_revoked Term.wait_lost Term.wait_revoked
        Grant.wait_stopping PartitionGrant.wait_stopping Term.wait_stopping
        BarrierMember.wait_lost BarrierMember.wait_revoked BarrierMember.wait_stopping
        FollowerTracker.wait_followers FollowerTracker.wait_replicated""",
    "It does not wait.": "PartitionGrant.track_followers",
    "Only ReadWriteLock calls it.": "ReadLock.__init__ WriteLock.__init__",
}
"""The methods to which the conventions do not apply, by reason."""


def calls_of(adapter):
    return [call for call in WAITING_CALLS if call.adapter is adapter]
