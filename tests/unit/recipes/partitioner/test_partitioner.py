"""Dividing items among members. Pitfalls are numbered as in tests/known_bugs.md.

Pitfall 53: cannot occur, since only members are below ``PATH/party``, and there are no hooks.
"""

from __future__ import annotations

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from kazoo.recipe.partitioner import SetPartitioner
from trio.testing import MockClock

import coord
from coord import Client, NoNode
from coord.recipes.partitioner import share_of
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import Grant, Lock, LockLost, Partitioner
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit, until
from tests.unit.recipes.contenders import end_session, until_children
from tests.unit.recipes.faults import TIMEOUT, World, cancel_everywhere, open_world
from tests.unit.recipes.partitioner.floor import ITEMS, Floor

PATH = "/work"


def partitioner(zk: Client, name: str, settle: float = 0.05) -> Partitioner:
    return Partitioner(zk, PATH, ITEMS, name, settle=settle)


async def nothing_stays(zk: Client) -> None:
    """Check that no member and no lock is left."""
    for path in (f"{PATH}/party", *(f"{PATH}/locks/{item}" for item in ITEMS)):
        try:
            async with zk.watch_children(path) as lists:
                with time_limit(f"{path} has no children", 20):
                    async for names in lists:
                        if not names:
                            break
        except NoNode:
            pass


# -- the allocation -------------------------------------------------------------------------------------

IDENTIFIERS = st.text("ab-1", min_size=1, max_size=3)
SOME_ITEMS = st.sets(st.text("xyz", min_size=1, max_size=2)) | st.sets(st.integers(-2, 20))


@pytest.mark.slow
@given(st.lists(IDENTIFIERS, min_size=1, max_size=6, unique=True), SOME_ITEMS)
def test_the_allocation_is_kazoos(identifiers: list[str], items: set[str]) -> None:
    names = {one: f"{number:032x}-{one}" for number, one in enumerate(reversed(identifiers))}
    for identifier in identifiers:
        theirs = SetPartitioner._partitioner(None, identifier, identifiers, items)
        assert share_of(names[identifier], names.values(), items) == set(theirs)


@given(st.lists(IDENTIFIERS, min_size=1, max_size=6), SOME_ITEMS)
def test_pitfall_52_members_with_equal_identifiers_are_distinguished(
    identifiers: list[str], items: set[str]
) -> None:
    """Each item goes to one member, and the shares differ by at most one item."""
    names = [f"{number:032x}-{one}" for number, one in enumerate(identifiers)]
    shares = [share_of(name, names, items) for name in names]
    assert sorted(item for share in shares for item in share) == sorted(items)
    assert max(map(len, shares)) - min(map(len, shares)) <= 1


@pytest.mark.parametrize(
    "arguments",
    [
        {"items": "abc"},
        {"items": ["a/b"]},
        {"items": [""]},
        {"items": [".."]},
        {"items": [1, "2"]},
        {"items": b"ab"},
        {"items": ["a"], "name": "host/1"},
        {"items": ["a"], "identifier": ""},
        {"items": ["a"], "identifier": "host/1"},
        {"items": ["a"], "settle": -1},
        {"items": ["a"], "settle": float("nan")},
    ],
)
def test_invalid_arguments_are_refused(arguments: dict[str, object]) -> None:
    with pytest.raises(ValueError, match="/work"):
        Partitioner(None, PATH, **arguments)  # type: ignore[arg-type]  # refused before the client is used


# -- sharing --------------------------------------------------------------------------------------------


@pytest.mark.slow
async def test_members_divide_the_items_and_only_those_that_move_are_released(hosts: str, zk: Client) -> None:
    floor = Floor()
    async with coord.connect(hosts, timeout=30) as other, trio.open_nursery() as nursery:
        nursery.start_soon(partitioner(zk, "one").run, floor.worker("one"))
        await floor.until(one="abcde")
        with trio.CancelScope() as second:
            async with trio.open_nursery() as seconds:
                seconds.start_soon(partitioner(other, "two").run, floor.worker("two"))
                await floor.until(one="ace", two="bd")
                assert sorted(floor.calls) == [("one", item) for item in ITEMS] + [("two", "b"), ("two", "d")]
                znodes = await zk.children(f"{PATH}/party")
                assert {znode.partition("-")[2] for znode in znodes} == {"one", "two"}
                data = [(await zk.get(f"{PATH}/party/{znode}"))[0] for znode in znodes]
                assert sorted(data) == [b"one", b"two"]
                second.cancel()
        assert len(await zk.children(f"{PATH}/party")) == 1
        await floor.until(one="abcde")
        assert len(floor.calls) == 9  # a, c and e were never interrupted
        for tokens in floor.tokens.values():
            assert tokens == sorted(set(tokens))
        nursery.cancel_scope.cancel()
    await nothing_stays(zk)


async def test_more_members_than_items_and_equal_names(hosts: str) -> None:
    floor = Floor()
    async with coord.connect(hosts, timeout=30) as zk, trio.open_nursery() as nursery:
        for number in range(7):
            nursery.start_soon(partitioner(zk, "same").run, floor.worker(str(number)))
        with time_limit("all items are divided among five members", 10):
            while sorted(floor.at) != list(ITEMS) or len(set(floor.at.values())) < 5:
                await floor._changed.wait()
        nursery.cancel_scope.cancel()


async def test_a_lock_is_released_after_its_worker_has_ended(hosts: str, zk: Client) -> None:
    cleaning, clean = trio.Event(), trio.Event()
    floor = Floor()

    async def slow(item: str, grant: Grant) -> None:
        try:
            await floor.worker("slow")(item, grant)
        finally:
            with trio.CancelScope(shield=True):
                floor.at[item] = "slow"
                if item == "a":
                    cleaning.set()
                    await clean.wait()
                del floor.at[item]

    async with coord.connect(hosts, timeout=30) as other, trio.open_nursery() as nursery:
        nursery.start_soon(partitioner(zk, "z-slow").run, slow)
        await floor.until(slow="abcde")
        nursery.start_soon(partitioner(other, "a-other").run, floor.worker("other"))
        await cleaning.wait()
        await floor.until(other="ce")  # while it waits for "a"
        assert floor.of("slow") == "abd"
        clean.set()
        await floor.until(other="ace", slow="bd")
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_member_that_is_deleted_again_while_it_joins(hosts: str, zk: Client) -> None:
    """It sees the same list as before, without itself."""
    floor = Floor()
    async with (
        open_proxy(hosts) as proxy,
        coord.connect(proxy.hosts, timeout=30) as other,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(partitioner(other, "one").run, floor.worker("one"))
        await floor.until(one="abcde")
        joins = proxy.hold(Op.CREATE2)
        for name in await zk.children(f"{PATH}/party"):
            await zk.delete(f"{PATH}/party/{name}")
        await joins.wait()
        proxy.let_pass()
        looks = proxy.hold(Op.GET_CHILDREN)
        await looks.wait()
        for name in await zk.children(f"{PATH}/party"):
            await zk.delete(f"{PATH}/party/{name}")
        proxy.let_pass()
        with time_limit("the party has changed", 5):
            async with zk.watch_children(f"{PATH}/party") as lists:
                async for names in lists:
                    if names:
                        break
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_member_that_leaves_during_the_settle_time_changes_nothing(autojump_clock: MockClock) -> None:
    floor = Floor()
    async with open_world(2) as world:
        one, two = world.members
        began = trio.current_time()
        one.start(partitioner(one.zk, "one", settle=5).run, floor.worker("one"))
        await floor.until(one="abcde")
        assert trio.current_time() - began == pytest.approx(5, abs=0.01)
        with trio.move_on_after(4):
            await partitioner(two.zk, "two", settle=5).run(floor.worker("two"))
        await trio.sleep(20)
        assert floor.of("one") == "abcde"
        assert len(floor.calls) == 5


@pytest.mark.parametrize(("kind", "share"), [(int, [0, 3, 6, 9]), (str, ["0", "11", "4", "7"])])
async def test_integers_are_sorted_as_numbers_and_strings_as_text(
    autojump_clock: MockClock, kind: type, share: list[object]
) -> None:
    owned = []

    async def work(item: object, grant: Grant) -> None:
        owned.append(item)

    async with open_world(0) as world:
        for other in "bc":
            await world.zk.create(f"{PATH}/party/{'0' * 32}-{other}", ephemeral=True, make_parents=True)
        with trio.move_on_after(2):
            await Partitioner(world.zk, PATH, map(kind, range(12)), "a", settle=1).run(work)
        assert sorted(owned) == share


@pytest.mark.slow
async def test_a_member_in_a_crash_loop_does_not_hold_up_the_others(
    autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    floor = Floor()
    async with open_world(3) as world:
        one, two, looping = world.members

        async def crash_loop() -> None:
            while True:
                with trio.move_on_after(1):
                    await partitioner(looping.zk, "looping", settle=5).run(floor.worker("looping"))
                await trio.sleep(2)

        looping.start(crash_loop)
        one.start(partitioner(one.zk, "one", settle=5).run, floor.worker("one"))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partitioner(two.zk, "two", settle=5).run, floor.worker("two"))
            await floor.until(one="ace", two="bd")
            nursery.cancel_scope.cancel()
        left = trio.current_time()
        await floor.until(one="abcde")
        assert trio.current_time() - left <= 4 * 5
        assert caplog.text.count(f"the members of the partitioner {PATH} keep changing") == 2  # once each


@pytest.mark.slow
async def test_a_restarted_member_with_a_name_is_counted_once(autojump_clock: MockClock) -> None:
    floor = Floor()
    async with open_world(3) as world:
        killed, other, restarted = world.members
        killed.start(
            Partitioner(killed.zk, PATH, ITEMS, "pid 1", name="one", settle=1).run, floor.worker("old")
        )
        other.start(partitioner(other.zk, "two", settle=1).run, floor.worker("two"))
        await floor.until(old="ace", two="bd")
        killed.proxy.close()
        again = Partitioner(restarted.zk, PATH, ITEMS, "pid 2", name="one", settle=1)
        restarted.start(again.run, floor.worker("new"))
        await floor.until(new="ace")
        assert [item for name, item in floor.calls if name == "two"] in (["b", "d"], ["d", "b"])
        assert floor.of("two") == "bd"


# -- workers --------------------------------------------------------------------------------------------


async def test_an_exception_of_a_worker_is_raised_bare(zk: Client) -> None:
    failure = ValueError("mine")
    ended: list[str] = []

    async def work(item: str, grant: Grant) -> None:
        if item == "c":
            raise failure
        try:
            await trio.sleep_forever()
        finally:
            ended.append(item)

    with pytest.raises(ValueError, match="mine") as caught:
        await partitioner(zk, "one").run(work)
    assert caught.value is failure
    assert "c" not in ended
    await nothing_stays(zk)

    async def all_fail(item: str, grant: Grant) -> None:
        try:
            await trio.sleep_forever() if item != "a" else None
            raise KeyError(item)
        finally:
            if item == "b":
                raise ValueError(item)

    with pytest.raises(ExceptionGroup) as group:
        await Partitioner(zk, PATH, ["a", "b"], settle=0).run(all_fail)
    assert {type(error) for error in group.value.exceptions} == {KeyError, ValueError}


async def test_a_cancellation_from_outside_passes(zk: Client) -> None:
    floor = Floor()
    with trio.CancelScope() as scope:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partitioner(zk, "one").run, floor.worker("one"))
            await floor.until(one="abcde")
            scope.cancel()
    assert scope.cancelled_caught
    await nothing_stays(zk)


async def test_a_worker_that_returns_is_done_until_the_item_moves(hosts: str, zk: Client) -> None:
    floor, done = Floor(), []

    async def short(item: str, grant: Grant) -> None:
        done.append(item)

    async with coord.connect(hosts, timeout=30) as other, trio.open_nursery() as nursery:
        nursery.start_soon(partitioner(zk, "one").run, short)
        async with trio.open_nursery() as seconds:
            seconds.start_soon(partitioner(other, "two").run, floor.worker("two"))
            await floor.until(two="bd")
            seconds.cancel_scope.cancel()
        await until(lambda: {"b", "d"} <= set(done))
        assert sorted(set(done)) == list(ITEMS)
        assert [done.count(item) for item in "ace"] == [1, 1, 1]
        for item in ITEMS:  # and no other member gets the item
            assert [contender.mine for contender in await Lock(zk, f"{PATH}/locks/{item}").contenders()] == [
                True
            ]
        nursery.cancel_scope.cancel()


async def test_only_the_loss_of_the_workers_own_lock_is_not_an_error(zk: Client) -> None:
    calls: list[int] = []

    async def write_late(item: str, grant: Grant) -> None:
        calls.append(grant.token)
        if len(calls) < 3:
            await zk.delete(grant.path)
        async with grant.transaction() as transaction:
            transaction.create(f"{PATH}/result")
        raise ValueError("third time")

    with pytest.raises(ValueError, match="third time"):
        await Partitioner(zk, PATH, ["a"], settle=0).run(write_late)
    assert calls == sorted(set(calls))

    async def lose_another(item: str, grant: Grant) -> None:
        async with Lock(zk, "/another") as another:
            raise another.loss("of another lock")

    with pytest.raises(LockLost, match="another"):
        await Partitioner(zk, PATH, ["a"], settle=0).run(lose_another)


# -- losing connection and session ------------------------------------------------------------------------


async def two_at_work(world: World, floor: Floor) -> None:
    for member, name in zip(world.members, ("one", "two"), strict=True):
        member.start(partitioner(member.zk, name, settle=2).run, floor.worker(name))
    await floor.until(one="ace", two="bd")


@pytest.mark.slow
async def test_workers_stop_before_another_member_can_start(autojump_clock: MockClock) -> None:
    floor = Floor()
    async with open_world(2) as world:
        await two_at_work(world, floor)
        world.members[0].proxy.close()
        begin = trio.current_time()
        await floor.until(one="")
        assert trio.current_time() - begin == pytest.approx(TIMEOUT * 5 / 6, abs=0.5)
        assert floor.of("two") == "bd"
        await floor.until(two="abcde")
        assert trio.current_time() - begin == pytest.approx(TIMEOUT + 2, abs=2)
        calls = len(floor.calls)
        world.members[0].proxy.reopen()  # in a new session
        await floor.until(one="ace", two="bd")
        assert len(floor.calls) == calls + 3


@pytest.mark.slow
async def test_pitfall_52_a_short_interruption_has_no_effect(autojump_clock: MockClock) -> None:
    floor = Floor()
    async with open_world(2) as world:
        await two_at_work(world, floor)
        world.members[0].proxy.close()
        await trio.sleep(5)
        world.members[0].proxy.reopen()
        await trio.sleep(60)
        assert len(floor.calls) == 5
        # An interruption longer than the guarantee, but shorter than the session, only stops the workers.
        session = world.members[0].zk.session.id
        world.members[0].proxy.close()
        await floor.until(one="")
        world.members[0].proxy.reopen()
        await floor.until(one="ace", two="bd")
        assert (world.members[0].zk.session.id, len(floor.calls)) == (session, 8)


async def test_pitfall_46_after_a_lost_session_it_joins_again(hosts: str, zk: Client) -> None:
    floor = Floor()
    async with coord.connect(hosts, timeout=30) as one, trio.open_nursery() as nursery:
        nursery.start_soon(partitioner(one, "one").run, floor.worker("one"))
        await floor.until(one="abcde")
        await end_session(hosts, one)
        await floor.until(one="")
        await floor.until(one="abcde")
        second = await zk.children(f"{PATH}/party")
        assert len(second) == 1
        _, stat = await zk.get(f"{PATH}/party/{second[0]}")
        assert stat.ephemeral_owner == one.session.id
        # The same after somebody has deleted its znode, but no session was lost.
        await zk.delete(f"{PATH}/party/{second[0]}")
        await until_children(zk, f"{PATH}/party", lambda names: len(names) == 1)
        assert floor.of("one") == "abcde"
        assert len(floor.calls) == 10
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize("session_too", [False, True], ids=["reply", "reply and session"])
async def test_pitfall_46_joining_when_the_reply_is_lost(hosts: str, zk: Client, session_too: bool) -> None:
    floor = Floor()
    await zk.ensure_path(f"{PATH}/party")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as one:
        proxy.swallow_reply(Op.CREATE2, then_closed=session_too)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partitioner(one, "one").run, floor.worker("one"))
            await proxy.lost.wait()
            if session_too:
                await end_session(hosts, one)
                proxy.reopen()
            await floor.until(one="abcde")
            assert len(await zk.children(f"{PATH}/party")) == 1
            # When leaving, too, the delete is repeated if needed.
            proxy.swallow_reply(Op.DELETE)
            nursery.cancel_scope.cancel()
        await nothing_stays(zk)


async def test_leaving_does_not_wait_for_a_connection(hosts: str, zk: Client) -> None:
    floor = Floor()
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as one:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partitioner(one, "one").run, floor.worker("one"))
            await floor.until(one="abcde")
            proxy.close()
            await one.session.state.wait_value(coord.SessionState.SUSPENDED)
            left = trio.current_time()
            nursery.cancel_scope.cancel()
        assert trio.current_time() - left < 0.5
        proxy.reopen()
        await nothing_stays(zk)


async def test_closing_the_client_ends_run(hosts: str) -> None:
    async with coord.connect(hosts, timeout=30) as zk:
        pass
    with pytest.raises(coord.ClientClosed):
        await partitioner(zk, "one").run(Floor().worker("one"))


@pytest.mark.slow
async def test_cancelled_at_any_step_it_leaves_nothing(autojump_clock: MockClock) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=30) as zk:

        async def attempt() -> None:
            async def until_both(item: str, grant: Grant) -> None:
                working.add(item)
                if working == {"a", "b"}:
                    scope.cancel()
                await trio.sleep_forever()

            working: set[str] = set()
            with trio.CancelScope() as scope:
                await Partitioner(zk, PATH, ["a", "b"], "one", settle=1).run(until_both)

        async def check() -> None:
            await zk.janitor.idle()
            assert await zk.ephemerals() == []

        assert await cancel_everywhere(attempt, check) > 50
