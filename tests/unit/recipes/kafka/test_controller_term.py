"""Election of the controller, and the fence that refuses writes of earlier ones.

Pitfall 33: cannot occur, since there is a single `/controller`, and a term ends with the znode it began
with.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from functools import partial

import pytest
import trio
import trio.testing

import coord
from coord import BadVersion, Client
from coord.recipes.base.release import new_attempt_id
from coord.recipes.kafka.controller_term import campaign
from coord.recipes.kafka.records import encode_controller
from coord.wire.records import Op
from recipes import BrokerRegistry, ControllerMoved, Term
from tests.support.forwarding import HOST, listen
from tests.support.latency import forward_with_delay
from tests.support.proxy import Proxy, open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.faults import cancel_everywhere, open_world
from tests.unit.recipes.kafka.kafka_cluster import end_session


async def test_the_znodes_have_kafkas_format(zk: Client) -> None:
    async def control(term: Term) -> str:
        data, stat = await zk.get("/kafka/controller")
        record = json.loads(data)
        assert (record["version"], record["brokerid"]) == (1, 4)
        assert stat.ephemeral_owner == zk.session.id
        assert stat.czxid == term.token
        epoch, stat = await zk.get("/kafka/controller_epoch")
        assert (int(epoch), stat.version) == (term.epoch, term.zk_version)
        await term.verify()
        return "done"

    registry = BrokerRegistry(zk, chroot="/kafka")
    assert await registry.run_controller(4, control) == "done"
    assert await zk.exists("/kafka/controller") is None
    assert (await zk.get("/kafka/controller_epoch"))[0] == b"1"


@pytest.mark.slow
async def test_one_controller_at_a_time_each_in_the_next_epoch(hosts: str) -> None:
    epochs: list[int] = []
    inside = 0

    async def stand(broker: int) -> None:
        nonlocal inside

        async def control(term: Term) -> None:
            nonlocal inside
            inside += 1
            assert inside == 1
            await term.verify()
            epochs.append(term.epoch)
            inside -= 1

        async with coord.connect(hosts) as zk:
            await BrokerRegistry(zk).run_controller(broker, control)

    async with trio.open_nursery() as nursery:
        for broker in range(5):
            nursery.start_soon(stand, broker)
    assert epochs == [1, 2, 3, 4, 5]


async def test_after_a_lost_reply_the_election_is_recognised_as_won(hosts: str) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:

        async def control(term: Term) -> int:
            assert proxy.lost.is_set()
            await term.verify()
            async with term.transaction() as transaction:
                transaction.create("/proof")
            return term.epoch

        proxy.swallow_reply(Op.MULTI)
        assert await BrokerRegistry(zk).run_controller(1, control) == 1


async def test_a_lost_reply_to_a_resignation_does_not_affect_the_next_controller(
    hosts: str, zk: Client
) -> None:
    elected = trio.Event()

    async def resign(term: Term) -> None:
        proxy.swallow_reply(Op.DELETE, then_closed=True)

    async def stay(term: Term) -> None:
        elected.set()
        await trio.sleep_forever()

    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as one:
        await BrokerRegistry(one).run_controller(1, resign)
        assert one.janitor.pending == 1  # it will delete /controller again
        async with trio.open_nursery() as nursery:
            nursery.start_soon(BrokerRegistry(zk).run_controller, 2, stay)
            await elected.wait()
            proxy.reopen()
            await one.janitor.idle()
            stat = await zk.exists("/controller", linearizable=True)
            assert stat is not None
            assert stat.ephemeral_owner == zk.session.id
            nursery.cancel_scope.cancel()


async def test_a_former_controller_cannot_write(hosts: str, zk: Client) -> None:
    await zk.create("/state", b"")
    async with coord.connect(hosts, timeout=30) as slow:
        refused = terms = 0

        async def new(term: Term) -> None:
            async with term.transaction() as transaction:
                transaction.set("/state", b"new")

        async def old(term: Term) -> None:
            nonlocal refused, terms
            terms += 1
            if terms > 1:
                return
            try:
                await end_session(hosts, slow)
                await trio.sleep_forever()
            finally:
                with trio.CancelScope(shield=True):  # a program that does not stop when it is cancelled
                    await BrokerRegistry(zk).run_controller(2, new)
                    late = term.transaction()
                    late.set("/state", b"old")
                    with pytest.raises(ControllerMoved, match="epoch 1") as caught:
                        await late.commit()
                    assert isinstance(caught.value.__cause__, BadVersion)
                    refused += 1

        await BrokerRegistry(slow).run_controller(1, old)
    assert (refused, terms) == (1, 2)
    assert (await zk.get("/state"))[0] == b"new"


async def test_moving_the_controller_by_deleting_its_znode(hosts: str, zk: Client) -> None:
    """Operators do this to elect a new one. The old controller has to notice, although its session is
    alive."""
    terms: list[int] = []

    async def control(term: Term) -> None:
        terms.append(term.epoch)
        if term.epoch == 1:
            await zk.delete("/controller")
            await trio.sleep_forever()

    async with coord.connect(hosts, timeout=30) as broker:
        await BrokerRegistry(broker).run_controller(1, control)
    assert terms == [1, 2]


async def test_an_exception_of_the_controller_is_raised_bare_and_ends_its_term(zk: Client) -> None:
    failure = ValueError("mine")

    async def control(_: Term) -> None:
        raise failure

    with pytest.raises(ValueError, match="mine") as caught:
        await BrokerRegistry(zk).run_controller(1, control)
    assert caught.value is failure
    assert await zk.exists("/controller") is None


async def test_after_a_lost_reply_and_session_the_next_broker_is_elected(hosts: str) -> None:
    """The election was won in a session that has ended: there is no controller, and the epoch is used up."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        await zk.create("/controller_epoch", b"0")
        epochs: list[int] = []

        async def control(term: Term) -> None:
            await term.verify()
            epochs.append(term.epoch)

        proxy.swallow_reply(Op.MULTI, then_closed=True)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(BrokerRegistry(zk).run_controller, 1, control)
            await proxy.lost.wait()
            await end_session(hosts, zk)
            proxy.reopen()
        assert epochs == [2]


async def test_an_election_that_is_applied_late_is_ours(zk: Client) -> None:
    """Its reply seemed lost, but the request was only slow. If it was not recognised as ours, nobody could be
    elected."""
    with new_attempt_id() as mark, time_limit("the election ends", 10):
        await elect(zk, mark)
        elected = await campaign(zk, "", 1, mark)
        stat = await zk.exists("/controller")
        assert stat is not None
        assert (elected.epoch, elected.zk_version, elected.own_znode.czxid) == (7, 1, stat.czxid)


async def elect(zk: Client, mark: bytes) -> None:
    """Make broker 1 the controller in epoch 7."""
    await zk.create("/controller_epoch", b"6")
    async with zk.transaction() as election:
        data = encode_controller(1, timestamp_ms=0, attempt_id=mark)
        election.create("/controller", data, ephemeral=True)
        election.set("/controller_epoch", b"7", version=0)


async def test_two_tasks_of_one_client_are_controller_one_at_a_time(
    autojump_clock: trio.testing.MockClock,
) -> None:
    """Even with the same broker id: a supervisor may have started the task again."""
    epochs: list[int] = []

    async def control(term: Term) -> None:
        epochs.append(term.epoch)
        await trio.sleep(5)
        await term.verify()
        assert epochs[-1] == term.epoch

    async with open_world(0) as world:
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(BrokerRegistry(world.zk).run_controller, 1, control)
            await world.settle()
            with trio.move_on_after(1):  # who gives up releases nothing
                await BrokerRegistry(world.zk).run_controller(1, control)
        assert epochs == [1, 2, 3]
        assert await world.zk.exists("/controller") is None


async def test_an_abandoned_znode_of_a_resumed_session_is_deleted(zk: Client) -> None:
    """This process has resumed the session, so nobody else would ever delete it."""
    with new_attempt_id() as mark:
        pass
    await elect(zk, mark)

    async def control(term: Term) -> int:
        return term.epoch

    with time_limit("the controller returns", 10):
        assert await BrokerRegistry(zk).run_controller(1, control) == 8


async def test_pitfall_5_a_controller_znode_without_its_epoch_is_not_ours(zk: Client) -> None:
    """Somebody has written our id there, but the epoch is that of another election."""
    await zk.create("/controller", encode_controller(1, timestamp_ms=0), ephemeral=True)
    await zk.create("/controller_epoch", b"7")

    async def control(term: Term) -> None:
        pytest.fail("elected")

    with trio.move_on_after(0.2):
        await BrokerRegistry(zk).run_controller(1, control)


@pytest.mark.slow
async def test_cancelled_at_any_step_nobody_stays_controller(autojump_clock: trio.testing.MockClock) -> None:
    epochs: list[int] = []

    async def control(term: Term) -> None:
        epochs.append(term.epoch)
        async with term.transaction() as transaction:
            transaction.create("/done", b"")
            transaction.delete("/done")

    async with open_world(0) as world:
        zk = world.zk

        async def attempt() -> None:
            await BrokerRegistry(zk).run_controller(1, control)

        async def nobody_is() -> None:
            await zk.janitor.idle()
            await zk.sync()
            assert await zk.exists("/controller") is None

        assert await cancel_everywhere(attempt, nobody_is) > 20
    assert epochs == sorted(set(epochs))


async def test_a_cancelled_candidate_does_not_stay_controller(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as candidate:
        elected = False

        async def control(_: Term) -> None:
            nonlocal elected
            elected = True
            await trio.sleep_forever()

        requests = 0
        while not elected:
            requests += 1
            await run_until(proxy, candidate, len(proxy.requests) + requests, control)
            await candidate.sync()
            await zk.sync()
            assert await zk.exists("/controller") is None
    assert requests > 2


async def run_until(
    proxy: Proxy, candidate: Client, requests: int, control: Callable[[Term], Awaitable[None]]
) -> None:
    """Campaign until a number of requests has passed, then be cancelled."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(BrokerRegistry(candidate).run_controller, 1, control)
        await until(lambda: len(proxy.requests) >= requests, interval=0)
        nursery.cancel_scope.cancel()


async def test_the_function_is_not_called_in_a_term_that_no_server_has_confirmed(
    hosts, zk, nursery, autojump_clock
):
    """The reply to the election arrives after the lease, and no later reply is quicker."""

    async def relay(near):
        open_far = partial(trio.open_tcp_stream, HOST, int(hosts.rpartition(":")[2]))
        await forward_with_delay(near, open_far, lambda: 0, lambda: delay)

    async def control(term):
        terms.append(term)

    delay = 0
    terms = []
    async with coord.connect(f"{HOST}:{await listen(nursery, relay)}", timeout=10, connect_timeout=20) as own:
        delay = 9
        with trio.move_on_after(80):
            await BrokerRegistry(own).run_controller(1, control)
    assert int((await zk.get("/controller_epoch"))[0]) > 0
    assert terms == []
