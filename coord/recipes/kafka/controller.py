"""The controller of a Kafka-style cluster: a reconciliation loop that elects leaders and handles requests.

Each *round* reads the brokers, topics and requests, acts on them, and waits for a change. `controller_term`
elects the controller, `partition_rules` chooses the leaders, and `partition_leaders` writes the results.

- Between rounds, the controller keeps only the brokers' epochs (the czxids of their registrations). Rounds
  are therefore idempotent: one may be interrupted, and another controller may run the next.
- Watches are set before reading, so no change is missed and nothing is polled.
- Writes are fenced: once another controller is elected, they raise `ControllerMoved`, which ends the loop.
- A broker that has registered again (*bounced*) is treated as having failed and returned: other brokers take
  over its partitions before it can lead again. A new controller detects a bounce by comparing zxids.
- Shutdown requests are read before the brokers. If a request's epoch differs from the registered one, it is
  therefore from an earlier registration, and is rejected.

Synopsis::

    registry = BrokerRegistry(zk)
    async with registry.register(BrokerInfo(1, [("PLAINTEXT", "host1", 9092)])) as me:
        await registry.run_controller(me.id, Controller(zk).run)
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NoReturn

from coord import Client, NoNode, Watch, get_many, read_or_watch
from coord.recipes.kafka import partition_leaders
from coord.recipes.kafka.controller_term import Term, check_chroot
from coord.recipes.kafka.partition_rules import ClusterState
from coord.recipes.kafka.records import (
    BROKERS,
    DELETE_TOPICS,
    ISR_CHANGES,
    PREFERRED_ELECTION,
    REASSIGN_PARTITIONS,
    SHUTDOWNS,
    TOPICS,
    Replicas,
    ShutdownRequest,
    TopicPartition,
    decode_partitions,
    decode_reassignment,
    decode_shutdown,
    encode_reassignment,
    encode_shutdown,
)
from coord.recipes.kafka.topics import Topics
from coord.recipes.kafka.views import decode_or_none, read_epochs, read_replicated
from coord.retry import Retry

WATCHED_PARENTS: Final = (BROKERS, TOPICS, DELETE_TOPICS, SHUTDOWNS, ISR_CHANGES)
"""The znodes whose children the controller watches. It creates them if they are missing."""


@dataclass(frozen=True)
class _Requests:
    """All requests to the controller, as read in one round."""

    deletions: frozenset[str]
    isr_changes: tuple[str, ...]
    shutdowns: dict[str, ShutdownRequest]
    reassignments: dict[TopicPartition, Replicas]
    reassignments_version: int | None
    """The version of the request's znode, or None if there is no request."""
    elections: frozenset[TopicPartition]
    elections_version: int | None


class Controller:
    """A controller for the brokers and topics below `chroot`. Pass its `run` to
    `BrokerRegistry.run_controller`.

    With `unclean`, an out-of-sync replica may lead if no other is left, which loses the data that it lacks.
    With `rebalance`, preferred leaders take over again as soon as they can, and otherwise only on request.
    With `assume_in_sync`, every live replica counts as in sync, which suits brokers that have no data to
    replicate: a partition then has a leader whenever one of its replicas is registered. Otherwise only a
    partition's leader adds in-sync replicas (`Topics.change_isr`).
    """

    def __init__(
        self,
        zk: Client,
        chroot: str = "",
        *,
        unclean: bool = False,
        rebalance: bool = True,
        assume_in_sync: bool = False,
    ) -> None:
        self._zk = zk
        self._topics = Topics(zk, chroot)
        self._chroot = self._topics.chroot
        self._unclean = unclean
        self._rebalance = rebalance
        self._assume_in_sync = assume_in_sync

    async def run(self, term: Term) -> NoReturn:
        """Act as the controller until cancelled. Raises `ControllerMoved` if another one has taken over,
        and ValueError if `term` belongs to another chroot."""
        check_chroot(term, self._chroot)
        epochs: dict[int, int] = {}  # the brokers' epochs in the last round
        with self._zk.watch() as watch:
            while True:
                watch.clear()
                # `Retry` suppresses conflicts and lost replies, so the round is repeated.
                with Retry(*partition_leaders.CONFLICTS, new_session=False):
                    try:
                        await self._round(term, watch, epochs)
                    except NoNode:  # perhaps one of the znodes that every round reads
                        for path in WATCHED_PARENTS:
                            await self._zk.ensure_path(self._chroot + path)
                    else:
                        await watch.wait()

    async def _round(self, term: Term, watch: Watch, epochs: dict[int, int]) -> None:
        requests = await self._read_requests(watch)
        await self._names(BROKERS, watch)
        live = await read_epochs(self._zk, self._chroot)
        await self._topics.records(watch)

        for topic in sorted(requests.deletions):
            await partition_leaders.delete_topic(self._topics, term, topic)
        bounced = {broker for broker, epoch in live.items() if epochs.get(broker, epoch) != epoch}
        if bounced:
            # Comparing zxids would miss a restart between the last round's read and its writes.
            without_bounced = ClusterState(live.keys() - bounced, epochs=live)
            await partition_leaders.elect_leaders(self._topics, term, without_bounced, preferred=False)
        epochs.clear()
        epochs.update(live)
        finished = await partition_leaders.begin_reassignments(self._topics, term, requests.reassignments)
        leaving = {request.broker_id for request in requests.shutdowns.values() if _is_current(request, live)}
        caught_up = live.keys() if self._assume_in_sync else ()
        cluster = ClusterState(live.keys(), caught_up, leaving, self._unclean, live, self._assume_in_sync)
        preferred = self._rebalance or requests.elections
        await partition_leaders.elect_leaders(self._topics, term, cluster, preferred=preferred)
        await partition_leaders.end_reassignments(self._topics, term, live.keys() - leaving)
        await self._answer_shutdowns(term, requests.shutdowns, live)
        await self._delete_fulfilled(term, requests, finished)

    # -- requests ---------------------------------------------------------------------------------------

    async def _read_requests(self, watch: Watch) -> _Requests:
        """Read all requests. As in Kafka, an invalid reassignment or election is ignored and deleted."""
        reassignment = await read_or_watch(self._zk, self._zk.get, self._chroot + REASSIGN_PARTITIONS, watch)
        elections = await read_or_watch(self._zk, self._zk.get, self._chroot + PREFERRED_ELECTION, watch)
        chosen = elections and decode_or_none(decode_partitions, PREFERRED_ELECTION, elections[0])
        return _Requests(
            deletions=frozenset(await self._names(DELETE_TOPICS, watch)),
            isr_changes=tuple(await self._names(ISR_CHANGES, watch)),
            shutdowns=await self._read_shutdowns(watch),
            reassignments=(reassignment and decode_or_none(decode_reassignment, reassignment[0])) or {},
            reassignments_version=None if reassignment is None else reassignment[1].version,
            elections=chosen or frozenset(),
            elections_version=None if elections is None else elections[1].version,
        )

    async def _names(self, path: str, watch: Watch) -> list[str]:
        return await self._zk.children(self._chroot + path, watch=watch)

    async def _read_shutdowns(self, watch: Watch) -> dict[str, ShutdownRequest]:
        paths = [f"{self._chroot}{SHUTDOWNS}/{name}" for name in await self._names(SHUTDOWNS, watch)]
        nodes = zip(paths, await get_many(self._zk, paths), strict=True)
        return {
            path: request
            for path, node in nodes
            if node and (request := decode_or_none(decode_shutdown, path, node.data))
        }

    # -- answers ----------------------------------------------------------------------------------------

    async def _answer_shutdowns(
        self, term: Term, shutdowns: dict[str, ShutdownRequest], epochs: dict[int, int]
    ) -> None:
        """Grant the shutdown of brokers that have left all ISRs, and reject outdated requests."""
        if not shutdowns:
            return
        states = await read_replicated(self._zk, self._chroot)
        in_sync = {broker for state in states.values() for broker in state.isr}
        for path, request in shutdowns.items():
            transaction = term.transaction()
            if not _is_current(request, epochs):
                transaction.delete(path)
            elif request.granted_by is None and request.broker_id not in in_sync:
                granted = ShutdownRequest(request.broker_id, request.broker_epoch, term.epoch)
                transaction.set(path, encode_shutdown(granted), version=0)
            else:
                continue
            with suppress(NoNode):  # withdrawn
                await transaction.commit()

    async def _delete_fulfilled(
        self, term: Term, requests: _Requests, finished: Collection[TopicPartition]
    ) -> None:
        for names in partition_leaders.batches(requests.isr_changes, partition_leaders.BATCH):
            async with term.transaction() as transaction:
                for name in names:
                    transaction.delete(f"{self._chroot}{ISR_CHANGES}/{name}")
        if requests.elections_version is not None:
            transaction = term.transaction()
            transaction.delete(self._chroot + PREFERRED_ELECTION, version=requests.elections_version)
            await transaction.commit()
        if requests.reassignments_version is None:
            return
        remaining = {
            partition: target
            for partition, target in requests.reassignments.items()
            if partition not in finished
        }
        transaction, path = term.transaction(), self._chroot + REASSIGN_PARTITIONS
        if not remaining:
            transaction.delete(path, version=requests.reassignments_version)
        elif len(remaining) < len(requests.reassignments):
            transaction.set(path, encode_reassignment(remaining), version=requests.reassignments_version)
        else:
            return
        await transaction.commit()


def _is_current(request: ShutdownRequest, epochs: dict[int, int]) -> bool:
    return epochs.get(request.broker_id) == request.broker_epoch
