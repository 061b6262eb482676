"""The party: members stay registered, and all clients see the same members.

Pitfalls are numbered as in tests/known_bugs.md. Pitfall 51 (watches that stay behind): cannot
occur, because `Party.watch` is a context manager, and closes its watch.
"""

# ruff: noqa: SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

from uuid import UUID

import pytest
import trio
import trio.testing
from trio.testing import MockClock

import coord
from coord import BadArguments, Client, RequestTooLarge, SessionState
from coord.recipes.party.layout import PARTY_LAYOUTS, member_znode_name
from coord.recipes.primitives import EphemeralNode
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import (
    CURATOR,
    CURATOR_LATCH,
    KAZOO,
    KAZOO_SHALLOW,
    Layout,
    LayoutConflict,
    Lock,
    Member,
    MemberNameTaken,
    Membership,
    Party,
    PartyChanges,
    PartyView,
)
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit
from tests.unit.recipes.contenders import end_session
from tests.unit.recipes.faults import TIMEOUT, cancel_everywhere, open_world

PATH = "/service/members"
NONE: frozenset[Member] = frozenset()
LAYOUTS = pytest.mark.parametrize("layout", PARTY_LAYOUTS, ids=lambda layout: layout.name)


def name_in(layout: Layout, name: str) -> str | None:
    return name if layout == CURATOR else None


async def next_view(changes: PartyChanges) -> PartyView:
    with time_limit("the next view of the party", 10):
        return await changes.receive()


async def until_data(changes: PartyChanges, data: list[bytes]) -> PartyView:
    with time_limit(f"the members have the data {data}", 10):
        async for view in changes:
            if sorted(member.data for member in view) == data:
                return view
    raise AssertionError("no such view")


def data_of(members: frozenset[Member]) -> list[bytes]:
    return sorted(member.data for member in members)


# -- joining ----------------------------------------------------------------------------------------------


@LAYOUTS
async def test_a_member_is_registered_during_its_block(zk: Client, layout: Layout) -> None:
    party = Party(zk, PATH, layout=layout)
    assert await party.members() == NONE
    async with party.join(b"host7", name=name_in(layout, "seven")) as me:
        assert me.present.value
        (member,) = await party.members()
        assert member == Member(me.name, b"host7", zk.session.id, me.czxid)
        assert (await zk.get(me.path))[0] == b"host7"
    assert not me.present.value
    assert await party.members() == NONE


async def test_two_members_may_have_the_same_data(zk: Client) -> None:
    party = Party(zk, PATH)
    async with party.join(b"twin"), party.join(b"twin"), party.join():
        assert data_of(await party.members()) == [b"", b"twin", b"twin"]


@LAYOUTS
async def test_pitfall_46_it_is_registered_again_in_every_session(
    hosts: str, zk: Client, layout: Layout
) -> None:
    async with coord.connect(hosts, timeout=30) as other, Party(zk, PATH, layout=layout).watch() as changes:
        party = Party(other, PATH, layout=layout)
        async with party.join(b"host7", name=name_in(layout, "seven")) as me:
            (first,) = await until_data(changes, [b"host7"])
            await end_session(hosts, other)
            view = await next_view(changes)
            seen = [view]
            while first in view.members or len(view) != 1:
                view = await next_view(changes)
                seen.append(view)
            (second,) = view
            assert second.czxid > first.czxid
            assert second.session_id == other.session.id
            assert any(first in seen_view.left for seen_view in seen)
            assert any(second in seen_view.joined for seen_view in seen)
            await me.present.wait_value(True)
            assert me.czxid == second.czxid
            await zk.delete(me.path)  # by another client; it is created again
            view = await next_view(changes)
            while not view.members:  # a view without it may be missed
                view = await next_view(changes)
            assert (second in view.members, data_of(view.joined)) == (False, [b"host7"])
        await until_data(changes, [])


@LAYOUTS
async def test_pitfall_46_a_znode_of_an_earlier_session_is_replaced(
    hosts: str, zk: Client, layout: Layout
) -> None:
    """The server has given us a new session while the old one is still alive, and so is its znode."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as other:
        party = Party(other, PATH, layout=layout)
        async with party.join(b"host7", name=name_in(layout, "seven")) as me:
            old = other.session.id
            proxy.close()
            await other.session.state.wait_value(SessionState.SUSPENDED)
            await end_session(hosts, other)
            # Close the old session, and create the znode again, as if a server was not informed: it belongs
            # to a session that we know to be an earlier one of ours.
            async with coord.connect(hosts, timeout=30) as ghost:
                await ghost.create(me.path, b"ghost", ephemeral=True)
                me.sessions.add(ghost.session.id)
                async with Party(zk, PATH, layout=layout).watch() as changes:
                    before = await next_view(changes)
                    proxy.reopen()
                    view = await until_data(changes, [b"host7"])
            (member,) = view
            assert member not in before.members
            assert member.session_id == other.session.id != old
    assert await Party(zk, PATH, layout=layout).members() == NONE


@pytest.mark.slow
@pytest.mark.parametrize("outage", [0, 2 * TIMEOUT], ids=["session survives", "session expires"])
async def test_present_shows_the_loss_while_the_block_continues(
    autojump_clock: MockClock, outage: float
) -> None:
    async with open_world(1) as world:
        (member,) = world.members
        async with Party(member.zk, PATH).join(b"host7") as me:
            member.proxy.close()
            with time_limit("the member no longer counts as present", TIMEOUT):
                await me.present.wait_value(False)
            assert len(await Party(world.zk, PATH).members()) == 1  # the others notice it later
            first = me.czxid
            await trio.sleep(outage)
            member.proxy.reopen()
            with time_limit("the member is present again", TIMEOUT):
                await me.present.wait_value(True)
            assert data_of(await Party(world.zk, PATH).members()) == [b"host7"]
            assert (me.czxid == first) == (outage == 0)


async def test_a_znode_left_in_a_resumed_session_is_replaced(zk: Client) -> None:
    await zk.create(f"{PATH}/seven", b"earlier process", ephemeral=True, make_parents=True)
    party = Party(zk, PATH, layout=CURATOR)
    async with party.join(b"new", name="seven"):
        assert data_of(await party.members()) == [b"new"]


@pytest.mark.slow
async def test_a_name_belongs_to_one_live_member(autojump_clock: MockClock) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=10) as one:
        async with coord.connect(server.connect_string, timeout=10) as two:
            parties = [Party(zk, PATH, layout=CURATOR) for zk in (one, two)]
            async with parties[0].join(b"first", name="seven") as me:
                begin = trio.current_time()
                with pytest.raises(MemberNameTaken):
                    async with parties[1].join(b"second", name="seven"):
                        pytest.fail("joined")
                assert trio.current_time() - begin == pytest.approx(25, abs=0.1)
                with trio.move_on_after(1):
                    async with parties[1].join(b"second", name="seven"):
                        pytest.fail("joined")
                (member,) = await parties[0].members()  # neither attempt has changed it
                assert (member.data, member.czxid) == (b"first", me.czxid)


@pytest.mark.slow
async def test_a_name_counts_as_taken_although_its_owner_changes_its_data(autojump_clock: MockClock) -> None:
    async with open_world(2) as world:
        one, two = (member.zk for member in world.members)
        async with Party(one, PATH, layout=CURATOR).join(b"0", name="seven") as me:

            async def change() -> None:
                for number in range(1, 100):
                    await trio.sleep(1)
                    await one.set(me.path, str(number).encode())

            async with trio.open_nursery() as nursery:
                nursery.start_soon(change)
                begin = trio.current_time()
                with pytest.raises(MemberNameTaken):
                    async with Party(two, PATH, layout=CURATOR).join(b"other", name="seven"):
                        pytest.fail("joined")
                assert trio.current_time() - begin == pytest.approx(2 * TIMEOUT + 5, abs=0.1)
                nursery.cancel_scope.cancel()


async def test_data_that_are_too_large_are_refused(zk: Client) -> None:
    with time_limit("the oversized request is refused", 5), pytest.raises(RequestTooLarge):
        async with Party(zk, PATH).join(bytes(1_100_000)):
            pytest.fail("joined")


async def test_leaving_reads_from_the_leader(hosts: str, zk: Client) -> None:
    """The connected server may lag behind, and not know yet of a create whose reply was lost."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as other:
        async with Party(other, PATH, layout=CURATOR).join(name="seven"):
            before = len(proxy.requests)
        asked = proxy.requests[before:]
        assert asked[asked.index(Op.EXISTS) - 1] == Op.SYNC


@pytest.mark.slow
async def test_a_member_that_has_lost_its_name_waits_for_it(autojump_clock: MockClock) -> None:
    """It waits without a limit, and the block is not cancelled."""
    async with open_world(1) as world:
        (member,) = world.members
        party = Party(world.zk, PATH, layout=CURATOR)
        async with Party(member.zk, PATH, layout=CURATOR).join(b"old", name="seven") as me:
            member.proxy.close()
            await trio.sleep(2 * TIMEOUT)
            async with party.join(b"new", name="seven"):
                member.proxy.reopen()
                await me.present.wait_value(False)
                await trio.sleep(10 * TIMEOUT)
                assert data_of(await party.members()) == [b"new"]
            await me.present.wait_value(True)
            assert data_of(await party.members()) == [b"old"]
        assert await party.members() == NONE


@LAYOUTS
async def test_cancelling_without_a_connection_leaves_nothing(
    autojump_clock: MockClock, layout: Layout
) -> None:
    """It is unknown whether the znode was created, and the session is still alive."""
    async with open_world(1) as world:
        (member,) = world.members
        party = Party(world.zk, PATH, layout=layout)
        await world.zk.ensure_path(PATH)
        member.proxy.swallow_reply(Op.CREATE2, then_closed=True)
        with trio.move_on_after(1) as scope:
            async with Party(member.zk, PATH, layout=layout).join(name=name_in(layout, "seven")):
                pytest.fail("joined")
        assert scope.cancelled_caught
        assert len(await party.members()) == 1
        member.proxy.reopen()
        await member.zk.janitor.idle()
        assert await party.members() == NONE
        assert member.zk.session.generation == 1


@pytest.mark.parametrize("failure", [ValueError("mine"), ExceptionGroup("mine", [ValueError("inner")])])
async def test_exceptions_of_the_block_are_raised_as_they_are(zk: Client, failure: Exception) -> None:
    party = Party(zk, PATH)
    with pytest.raises(type(failure)) as caught:
        async with party.join():
            raise failure
    assert caught.value is failure
    with trio.CancelScope() as scope:
        async with party.join():
            scope.cancel()
            await trio.sleep_forever()
    assert scope.cancelled_caught
    assert await party.members() == NONE


@pytest.mark.sampled
@LAYOUTS
@pytest.mark.parametrize("expired", [False, True])
@pytest.mark.parametrize("op", [Op.CREATE2, Op.DELETE])
async def test_a_member_joins_despite_lost_replies(
    hosts: str, zk: Client, layout: Layout, op: Op, expired: bool
) -> None:
    party = Party(zk, PATH, layout=layout)
    await zk.ensure_path(PATH)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as other:
        finish = trio.Event()

        async def belong(task_status: trio.TaskStatus[None]) -> None:
            joined = Party(other, PATH, layout=layout).join(b"host7", name=name_in(layout, "seven"))
            async with joined:
                task_status.started()
                await finish.wait()

        async def heal() -> None:
            await proxy.lost.wait()
            if expired:
                await end_session(hosts, other)
            proxy.reopen()

        async with trio.open_nursery() as nursery:
            if op is Op.CREATE2:
                proxy.swallow_reply(op, then_closed=True)
                nursery.start_soon(heal)
            await nursery.start(belong)
            (member,) = await party.members()
            assert member.session_id == other.session.id
            if op is Op.DELETE:
                proxy.swallow_reply(op, then_closed=True)
                nursery.start_soon(heal)
            finish.set()
        async with party.watch() as changes:
            await until_data(changes, [])
        await other.janitor.idle()


@LAYOUTS
async def test_leaving_does_not_wait_for_a_connection(autojump_clock: MockClock, layout: Layout) -> None:
    """Also while the member is being registered again, with an unknown result."""
    async with open_world(1) as world:
        (member,) = world.members
        party = Party(world.zk, PATH, layout=layout)
        async with Party(member.zk, PATH, layout=layout).join(b"7", name=name_in(layout, "seven")):
            member.proxy.close()
            await world.settle()
            begin = trio.current_time()
        assert trio.current_time() == begin
        member.proxy.reopen()
        await member.zk.janitor.idle()
        assert await party.members() == NONE
        async with Party(member.zk, PATH, layout=layout).join(b"7", name=name_in(layout, "seven")) as me:
            member.proxy.swallow_reply(Op.CREATE2, then_closed=True)
            await world.zk.delete(me.path)
            await member.proxy.lost.wait()
            await world.settle()
            begin = trio.current_time()
            assert len(await party.members()) == 1
        assert trio.current_time() == begin
        member.proxy.reopen()
        await member.zk.janitor.idle()
        assert await party.members() == NONE
        assert member.zk.session.generation == 1


@pytest.mark.slow
@LAYOUTS
async def test_cancelled_at_any_step_it_leaves_nothing(autojump_clock: MockClock, layout: Layout) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        party = Party(zk, PATH, layout=layout)
        await zk.ensure_path(PATH)

        async def attempt() -> None:
            async with party.join(b"host7", name=name_in(layout, "seven")), party.watch() as changes:
                await changes.receive()

        async def nothing_stays() -> None:
            await zk.janitor.idle()
            assert await zk.children(PATH) == []

        assert await cancel_everywhere(attempt, nothing_stays) > 10


# -- watching the members ---------------------------------------------------------------------------------


@LAYOUTS
async def test_pitfall_47_views_show_members_that_joined_left_and_rejoined(
    zk: Client, layout: Layout
) -> None:
    party = Party(zk, PATH, layout=layout)
    async with party.watch() as changes:
        assert await next_view(changes) == PartyView(NONE)
        async with party.join(b"1", name=name_in(layout, "one")):
            view = await next_view(changes)
            assert (data_of(view.members), data_of(view.joined), view.left) == ([b"1"], [b"1"], NONE)
            (one,) = view
            async with party.join(b"2", name=name_in(layout, "two")):
                view = await next_view(changes)
                assert (data_of(view.members), data_of(view.joined)) == ([b"1", b"2"], [b"2"])
            async with party.join(b"3", name=name_in(layout, "three")):
                view = await until_data(changes, [b"1", b"3"])  # there may be a view in between
                assert one not in view.joined | view.left
        async with party.join(b"1", name=name_in(layout, "one")):
            view = await until_data(changes, [b"1"])
            assert one not in view.members  # registered again, so it is a new member
    with pytest.raises(trio.ClosedResourceError):
        await changes.receive()


async def test_one_task_receives_at_a_time(zk: Client) -> None:
    async with Party(zk, PATH).watch() as changes, trio.open_nursery() as nursery:
        await changes.receive()
        nursery.start_soon(changes.receive)
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(trio.BusyResourceError):
            await changes.receive()
        nursery.cancel_scope.cancel()


async def test_closing_wakes_a_receiving_task(zk: Client) -> None:
    async def receive() -> None:
        with time_limit("the closed channel raises", 5), pytest.raises(trio.ClosedResourceError):
            await changes.receive()

    async with trio.open_nursery() as nursery, Party(zk, PATH).watch() as changes:
        await changes.receive()
        nursery.start_soon(receive)
        await trio.testing.wait_all_tasks_blocked()


@pytest.mark.slow
async def test_members_are_listed_across_sessions(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as other, Party(zk, PATH).join(b"me"):
        async with coord.connect(hosts, session=other.session.handle):
            pass
        assert data_of(await Party(other, PATH).members()) == [b"me"]


async def test_a_path_may_end_in_a_slash(zk: Client) -> None:
    party = Party(zk, PATH + "/")
    async with party.join(b"me"), party.watch() as changes:
        assert data_of((await changes.receive()).members) == data_of(await party.members()) == [b"me"]


async def test_a_slow_reader_sees_the_present_members(zk: Client) -> None:
    party = Party(zk, PATH)
    async with party.watch() as changes:
        await next_view(changes)
        for number in range(5):
            async with party.join(b"%d" % number):
                pass
        async with party.join(b"last"):
            view = await next_view(changes)
            assert data_of(view.members) == data_of(view.joined) == [b"last"]
            assert view.left == NONE


@LAYOUTS
async def test_pitfall_53_other_znodes_are_not_listed(zk: Client, layout: Layout) -> None:
    """A leader's znode, a parent of others, and a name of the right form without a session."""
    await zk.create(f"{PATH}/locks/a", make_parents=True)
    await zk.create(f"{PATH}/{member_znode_name(layout, UUID(int=7).hex, b'x', name_in(layout, 'x'))}")
    if layout != CURATOR:  # in Curator's layout, every ephemeral child is a member
        await zk.create(f"{PATH}/leader", b"host7", ephemeral=True)
    party = Party(zk, PATH, layout=layout)
    async with party.watch() as changes:
        assert await next_view(changes) == PartyView(NONE)
        async with party.join(b"me", name=name_in(layout, "me")):
            assert data_of((await next_view(changes)).members) == [b"me"]
            assert data_of(await party.members()) == [b"me"]


async def test_changed_data_are_seen_and_the_member_stays_the_same(zk: Client) -> None:
    """Curator's members change their data in this way."""
    party = Party(zk, PATH, layout=CURATOR)
    async with party.join(b"old", name="seven") as me, party.watch() as changes:
        await next_view(changes)
        await zk.set(me.path, b"new")
        view = await next_view(changes)
        assert (data_of(view.members), view.joined, view.left) == ([b"new"], NONE, NONE)


async def test_pitfall_49_the_path_may_be_deleted_and_created(zk: Client) -> None:
    party = Party(zk, PATH)
    async with party.watch() as changes:
        assert await next_view(changes) == PartyView(NONE)
        for _ in range(2):
            async with party.join(b"me"):
                assert data_of((await next_view(changes)).members) == [b"me"]
            assert (await next_view(changes)).members == NONE
            await zk.delete(PATH)


@pytest.mark.slow
async def test_watching_continues_across_connections_and_sessions(hosts: str, zk: Client) -> None:
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as other:
        async with Party(other, PATH).watch() as changes, Party(zk, PATH).join(b"1"):
            await until_data(changes, [b"1"])
            with trio.move_on_after(0.05):  # a cancelled wait does no harm
                await changes.receive()
            proxy.close()
            await other.session.state.wait_value(SessionState.SUSPENDED)
            async with Party(zk, PATH).join(b"2"):
                proxy.reopen()
                await until_data(changes, [b"1", b"2"])
                await end_session(hosts, other)
                async with Party(zk, PATH).join(b"3"):
                    await until_data(changes, [b"1", b"2", b"3"])
            view = await until_data(changes, [b"1"])
            assert data_of(view.left) in ([b"2"], [b"2", b"3"], [b"3"])


# -- names ------------------------------------------------------------------------------------------------


def test_names_are_those_of_kazoo_and_curator() -> None:
    guid = UUID(int=0xABC).hex
    assert member_znode_name(KAZOO, guid, b"\xff", None) == "00000000000000000000000000000abc__party__"
    assert member_znode_name(KAZOO_SHALLOW, guid, b"a-b", None) == f"{guid}-a-b"
    assert member_znode_name(CURATOR, guid, b"a/b", "seven") == "seven"
    assert member_znode_name(KAZOO, guid, b"", "seven") == "seven__party__"
    assert member_znode_name(KAZOO_SHALLOW, guid, b"abc", "abc") == "ba7816bf8f01cfea414140de5dae2223-abc"


@pytest.mark.slow
@LAYOUTS
async def test_a_restarted_member_with_a_name_is_listed_once(
    autojump_clock: MockClock, layout: Layout
) -> None:
    async with open_world(2) as world:
        killed, restarted = world.members

        async def belong(zk: Client) -> None:
            async with Party(zk, PATH, layout=layout).join(name="seven"):
                await trio.sleep_forever()

        killed.start(belong, killed.zk)
        await world.settle()
        killed.proxy.close()
        restarted.start(belong, restarted.zk)
        for owner, seconds in ((killed.zk.session.id, 1), (restarted.zk.session.id, 2 * TIMEOUT)):
            await trio.sleep(seconds)
            assert [member.session_id for member in await Party(world.zk, PATH, layout=layout).members()] == [
                owner
            ]


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [(CURATOR, KAZOO), (KAZOO_SHALLOW, KAZOO), (KAZOO, KAZOO_SHALLOW), (KAZOO, CURATOR)],
    ids=lambda layout: layout.name,
)
async def test_members_with_another_layout_are_refused(
    hosts: str, zk: Client, theirs: Layout, ours: Layout
) -> None:
    party = Party(zk, PATH, layout=ours)
    async with coord.connect(hosts, timeout=30) as other:
        async with Party(other, PATH, layout=theirs).join(name=name_in(theirs, "java")) as them:
            with pytest.raises(LayoutConflict, match=them.name):
                async with party.join(name=name_in(ours, "python")):
                    pytest.fail("joined")
            assert await zk.children(PATH) == [them.name]
            if ours != CURATOR:  # Curator's layout lists every ephemeral child
                with pytest.raises(LayoutConflict):
                    await party.members()
                with pytest.raises(LayoutConflict):
                    async with party.watch() as changes:
                        await next_view(changes)


async def test_a_lock_and_a_members_own_znode_are_no_layout_conflict(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as other, Lock(other, PATH):
        assert await Party(zk, PATH).members() == NONE
        async with Party(other, PATH).join(b"leader"):
            await other.create(f"{PATH}/leader", ephemeral=True)
            async with Party(zk, PATH).join(b"follower"):
                assert data_of(await Party(zk, PATH).members()) == [b"follower", b"leader"]


async def test_another_clients_znode_does_not_close_a_running_party(hosts: str, zk: Client) -> None:
    party = Party(zk, PATH)
    async with coord.connect(hosts, timeout=30) as coordinator, party.join(b"first"):
        await coordinator.create(f"{PATH}/leader", ephemeral=True)
        async with party.join(b"second"):
            assert data_of(await party.members()) == [b"first", b"second"]


@pytest.mark.parametrize(
    ("layout", "data", "name", "match"),
    [
        (CURATOR, b"x", None, "needs a name"),
        (CURATOR, b"x", "", "needs a name"),
        (CURATOR, b"x", "a/b", "without a slash"),
        (KAZOO, b"x", "a/b", "without a slash"),
        (KAZOO_SHALLOW, b"x", "seven", "the data must be the member's name"),
        (KAZOO_SHALLOW, b"a/b", None, "UTF-8, without a slash"),
        (KAZOO_SHALLOW, b"\xff", None, "UTF-8, without a slash"),
    ],
)
def test_names_and_data_that_do_not_fit_the_layout_are_refused(
    layout: Layout, data: bytes, name: str | None, match: str
) -> None:
    with pytest.raises(BadArguments, match=match):
        member_znode_name(layout, UUID(int=1).hex, data, name)


async def test_a_layout_without_parties_is_refused(zk: Client) -> None:
    with pytest.raises(ValueError, match=r"or CURATOR, got curator-latch \(party /party\)"):
        Party(zk, "/party", layout=CURATOR_LATCH)


# -- updates ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("layout", [KAZOO, CURATOR], ids=lambda layout: layout.name)
async def test_a_member_changes_its_data(hosts: str, zk: Client, layout: Layout) -> None:
    """It stays the same member, and registers with the latest data in later sessions."""
    async with coord.connect(hosts, timeout=30) as other, Party(zk, PATH, layout=layout).watch() as changes:
        async with Party(other, PATH, layout=layout).join(b"idle", name=name_in(layout, "seven")) as me:
            await until_data(changes, [b"idle"])
            await me.update(b"busy")
            view = await next_view(changes)
            assert (data_of(view.members), view.joined, view.left) == ([b"busy"], NONE, NONE)
            await end_session(hosts, other)
            await until_data(changes, [])
            await until_data(changes, [b"busy"])
            await zk.delete(me.path)
            await me.update(b"back")  # whether or not it is registered at the moment
            assert data_of(await Party(zk, PATH, layout=layout).members()) == [b"back"]


async def test_cancelling_the_wait_does_not_cancel_the_update(autojump_clock: MockClock) -> None:
    async with open_world(1) as world:
        (member,) = world.members
        party = Party(world.zk, PATH)
        async with Party(member.zk, PATH).join(b"idle") as me, party.watch() as changes:
            await until_data(changes, [b"idle"])
            member.proxy.close()
            with trio.move_on_after(1) as scope:
                await me.update(b"draining")
            assert scope.cancelled_caught
            assert data_of(await party.members()) == [b"idle"]
            member.proxy.reopen()
            await until_data(changes, [b"draining"])
            assert member.zk.session.generation == 1


async def test_a_refused_update_is_dropped(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as other, Party(other, PATH).join(b"small") as me:
        with time_limit("the oversized request is refused", 10), pytest.raises(RequestTooLarge):
            await me.update(bytes(1_100_000))
        assert me.data == b"small"
        await zk.delete(me.path)
        async with Party(zk, PATH).watch() as changes:
            await until_data(changes, [b"small"])


@pytest.mark.slow
async def test_an_update_writes_only_to_the_members_own_znode(autojump_clock: MockClock) -> None:
    """Another client has taken its name, so the update waits until the member has it back."""
    async with open_world(1) as world:
        (member,) = world.members
        party = Party(world.zk, PATH, layout=CURATOR)
        async with Party(member.zk, PATH, layout=CURATOR).join(b"old", name="seven") as me:
            member.proxy.close()
            await trio.sleep(2 * TIMEOUT)
            async with trio.open_nursery() as nursery:
                async with party.join(b"other", name="seven"):
                    member.proxy.reopen()
                    nursery.start_soon(me.update, b"new")
                    await trio.sleep(10 * TIMEOUT)
                    assert data_of(await party.members()) == [b"other"]
            assert data_of(await party.members()) == [b"new"]


async def test_no_updates_after_leaving(autojump_clock: MockClock) -> None:
    async with open_world(1) as world, trio.open_nursery() as nursery:
        (member,) = world.members

        async def update(me: Membership) -> None:
            with pytest.raises(trio.ClosedResourceError):
                await me.update(b"late")

        async with Party(member.zk, PATH).join() as me:
            member.proxy.close()
            nursery.start_soon(update, me)
            await world.settle()
        await update(me)


async def test_data_in_the_name_cannot_be_changed(zk: Client) -> None:
    async with Party(zk, PATH, layout=KAZOO_SHALLOW).join(b"host7") as me:
        with pytest.raises(BadArguments, match="the data cannot be updated"):
            await me.update(b"host8")
        assert me.data == b"host7"


@pytest.mark.slow
async def test_a_refused_update_does_not_affect_others(autojump_clock: MockClock) -> None:
    """Neither the next update, nor the next session, nor the block."""
    async with open_world(1) as world:
        (member,) = world.members
        async with Party(member.zk, PATH).join(b"old") as me:
            member.proxy.close()
            await trio.sleep(10 * TIMEOUT)  # the session expires

            async def refused() -> None:
                with pytest.raises(RequestTooLarge):
                    await me.update(bytes(3_000_000))

            async with trio.open_nursery() as nursery:
                for update in (refused, lambda: me.update(b"new"), refused):
                    nursery.start_soon(update)
                    await world.settle()
                member.proxy.reopen()
            assert data_of(await Party(world.zk, PATH).members()) == [b"new"]


async def test_a_client_can_join_only_once_under_a_name(zk: Client) -> None:
    party = Party(zk, PATH, layout=CURATOR)
    async with party.join(b"one", name="seven"):
        with pytest.raises(MemberNameTaken, match="this client"):
            async with party.join(b"two", name="seven"):
                pytest.fail("twice")
        assert data_of(await party.members()) == [b"one"]
    async with party.join(b"two", name="seven"):
        assert data_of(await party.members()) == [b"two"]


async def test_a_client_can_join_again_only_after_it_has_left(hosts: str) -> None:
    """Else the new member would take the old one's znode for its own, and lose it at once."""
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:
        party = Party(zk, PATH, layout=CURATOR)
        leave = trio.Event()

        async def be_member() -> None:
            async with party.join(b"one", name="seven") as me:
                joined.set()
                await leave.wait()
                assert me.present.value

        joined = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(be_member)
            await joined.wait()
            deleting = proxy.hold(Op.DELETE)
            leave.set()
            await deleting.wait()
            with pytest.raises(MemberNameTaken, match="this client"):
                async with party.join(b"two", name="seven"):
                    pytest.fail("joined")
            proxy.let_pass()
        async with party.join(b"two", name="seven"):
            assert data_of(await party.members()) == [b"two"]


async def test_a_member_that_may_not_be_read_does_not_hide_the_others(hosts: str, zk: Client) -> None:
    own = [coord.ACL(coord.Perms.ALL, coord.Id("auth", ""))]
    await zk.ensure_path(PATH)
    async with coord.connect(hosts, auth=[("digest", "ann:secret")]) as ann:
        async with Party(ann, PATH, acl=own).join(b"hidden"), Party(zk, PATH).join(b"seen"):
            assert data_of(await Party(zk, PATH).members()) == [b"seen"]
            async with Party(zk, PATH).watch() as changes:
                await until_data(changes, [b"seen"])


async def test_a_member_copies_a_memoryview(zk):
    buffer = bytearray(b"one")
    async with Party(zk, "/party").join(memoryview(buffer)) as member:
        buffer[:] = b"two"
        assert member.data == b"one"


@pytest.mark.parametrize("kind", ["member", "node"])
async def test_a_cancelled_update_writes_the_content_that_it_was_given(hosts, kind):
    buffer = bytearray(b"one")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts) as zk:
        block = Party(zk, "/party").join() if kind == "member" else EphemeralNode(zk, "/node").keep()
        async with block as node:
            proxy.hold(Op.SET_DATA)
            for data in b"first", buffer:
                with trio.move_on_after(0.1):
                    await node.update(data)
            buffer[:] = b"two"
            proxy.let_pass()
            async with zk.watch_data(node.path) as states:
                async for state in states:
                    if state.data not in (b"", b"first"):
                        break
            assert state.data == b"one"
