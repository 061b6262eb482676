"""The counter: no change is lost or made twice. Pitfalls: see tests/known_bugs.md."""

from __future__ import annotations

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import MockClock

import coord
from coord import Client
from coord.recipes.counter import Codec, N
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import INT32, INT64, TEXT, Counter, LayoutConflict, OutcomeUnknown
from tests.support.proxy import Proxy, open_proxy
from tests.unit.recipes.faults import cancel_everywhere, open_world

PATH = "/stats/hits"


@pytest.mark.parametrize("codec", [TEXT, INT32, INT64], ids=repr)
async def test_adding_setting_comparing(zk: Client, codec: Codec) -> None:
    counter = Counter(zk, PATH, 5, codec=codec)
    assert await counter.value() == 5
    assert await zk.exists(PATH) is None  # reading creates nothing
    assert await counter.add(2) == 7
    assert await counter.add(-10) == -3
    assert await counter.set(40) == 40
    assert await counter.compare_and_set(39, 0) is False
    assert await counter.compare_and_set(40, 41) is True
    assert await counter.update(lambda value: value * 2) == 82
    assert await counter.value(linearizable=True) == 82


async def test_the_bytes_are_those_of_kazoo_and_curator(zk: Client) -> None:
    for number, (codec, data) in enumerate(
        [(TEXT, b"-2"), (INT32, b"\xff\xff\xff\xfe"), (INT64, b"\xff\xff\xff\xff\xff\xff\xff\xfe")]
    ):
        await Counter(zk, f"/n{number}", codec=codec).add(-2)
        assert (await zk.get(f"/n{number}"))[0] == data
    floating = Counter(zk, "/float", 1.0)
    assert await floating.add(0.25) == 1.25
    assert (await zk.get("/float"))[0] == b"1.25"
    assert await floating.add(1) == 2.25
    assert isinstance(await floating.set(3), float)
    await zk.create("/empty", b"")
    assert await Counter(zk, "/empty", 3).add(1) == 4


@given(st.integers(-(2**31), 2**31 - 1))
def test_encoded_numbers_are_decoded(value: int) -> None:
    for codec in (TEXT, INT32, INT64):
        assert codec.decode(codec.encode(value), int) == value
    assert TEXT.decode(TEXT.encode(value / 7), float) == value / 7


async def test_numbers_that_do_not_fit_are_not_written(zk: Client) -> None:
    for codec, bits in ((INT32, 32), (INT64, 64)):
        counter = Counter(zk, f"/n{bits}", 2 ** (bits - 1) - 1, codec=codec)
        with pytest.raises(OverflowError, match=f"{bits} bits"):
            await counter.add(1)
        await counter.set(-(2 ** (bits - 1)))
        with pytest.raises(OverflowError):
            await counter.add(-1)
        assert await counter.value() == -(2 ** (bits - 1))
    assert await Counter(zk, "/text", 2**64).add(1) == 2**64 + 1


async def test_wrong_types_are_refused(zk: Client) -> None:
    with pytest.raises(TypeError, match="default must be an integer for INT32"):
        Counter(zk, PATH, 0.5, codec=INT32)
    with pytest.raises(OverflowError):
        Counter(zk, PATH, 2**31, codec=INT32)
    with pytest.raises(TypeError, match="requires a value of type int, got float"):
        await Counter(zk, PATH).add(0.5)  # type: ignore[arg-type]  # refused by the type checker, too
    with pytest.raises(OverflowError):
        await Counter(zk, PATH, codec=INT32).set(2**31)
    await zk.create(PATH, b"many", make_parents=True)  # no refused call has created it
    for codec in (TEXT, INT64):
        with pytest.raises(ValueError, match=f"{PATH}: expected a {codec!r} number, got b'many'"):
            await Counter(zk, PATH, codec=codec).add(1)
    with pytest.raises(coord.RequestTooLarge):
        await Counter(zk, "/big", codec=_Verbose()).add(2, at_least_once=True)
    with pytest.raises(coord.RequestTooLarge):
        await Counter(zk, "/bigger", 2, codec=_Verbose()).add(2, at_least_once=True)


class _Verbose:
    """A codec of a user, with data that are too large."""

    def encode(self, value: float) -> bytes:
        return b"%d" % value + (bytes(2_000_000) if value > 1 else b"")

    def decode(self, data: bytes, kind: type[N]) -> N:
        return kind(data)


@pytest.mark.slow
async def test_many_changes_at_once(hosts: str) -> None:
    async def add(zk: Client) -> None:
        results.extend([await Counter(zk, PATH).add(1) for _ in range(5)])

    results: list[int] = []
    async with coord.connect(hosts) as one, coord.connect(hosts) as two, trio.open_nursery() as nursery:
        for index in range(8):
            nursery.start_soon(add, (one, two)[index % 2])
    assert sorted(results) == list(range(1, 41))  # each change has its own result


async def test_a_watcher_sees_the_current_value_after_a_lost_connection(zk: Client) -> None:
    """Pitfall 45: the state is read again, so it is not the one from before a lost connection."""
    counter = Counter(zk, PATH, 7)
    seen = []
    async with counter.watch() as values:
        async for value in values:
            seen.append(value)
            match seen:
                case [7]:
                    await counter.add(1)
                case [7, 8]:
                    await counter.set(8)  # the same number: no new state
                    await zk.delete(PATH)
                case [7, 8, 7]:
                    break
    assert seen == [7, 8, 7]


# -- pitfalls -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("session_too", [False, True])
async def test_pitfall_44_after_a_lost_reply_nothing_is_added_twice(
    hosts: str, zk: Client, session_too: bool
) -> None:
    counter = Counter(zk, PATH)
    await counter.add(1)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        proxy.swallow_reply(Op.SET_DATA, then_closed=session_too)
        async with trio.open_nursery() as nursery:
            if session_too:
                nursery.start_soon(_end_session, hosts, client, proxy)
            with pytest.raises(OutcomeUnknown):
                await Counter(client, PATH).add(10)
        assert await counter.value(linearizable=True) == 11
        proxy.swallow_reply(Op.SET_DATA)
        assert await Counter(client, PATH).add(100, at_least_once=True) == 211


async def _end_session(hosts: str, client: Client, proxy: Proxy) -> None:
    await proxy.lost.wait()
    async with coord.connect(hosts, session=client.session.handle):
        pass
    proxy.reopen()


async def test_pitfall_44_a_lost_request_is_repeated(hosts: str, zk: Client) -> None:
    await Counter(zk, PATH).add(1)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        proxy.lose_request(Op.SET_DATA)
        assert await Counter(client, PATH).add(10) == 11
        assert proxy.lost.is_set()
        # But not if another client has changed it since: that might have been our own change.
        proxy.lose_request(Op.SET_DATA)

        async def meddle() -> None:
            await proxy.lost.wait()
            await Counter(zk, PATH).add(0)
            proxy.reopen()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(meddle)
            proxy.block_new_connections()
            with pytest.raises(OutcomeUnknown):
                await Counter(client, PATH).add(100)
    assert await Counter(zk, PATH).value() == 11


async def test_pitfall_44_in_a_new_session_the_outcome_is_unknown(hosts: str, zk: Client) -> None:
    """The number is unchanged, but the read is not ordered after a request of the session before."""
    await Counter(zk, PATH).add(1)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        proxy.block_new_connections()
        proxy.lose_request(Op.SET_DATA)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_end_session, hosts, client, proxy)
            with pytest.raises(OutcomeUnknown):
                await Counter(client, PATH).add(10)


@pytest.mark.parametrize("session_too", [False, True])
async def test_a_lost_reply_to_the_create_does_not_matter(hosts: str, zk: Client, session_too: bool) -> None:
    await zk.create("/stats")
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as client:
        proxy.swallow_reply(Op.CREATE, then_closed=session_too)
        async with trio.open_nursery() as nursery:
            if session_too:
                nursery.start_soon(_end_session, hosts, client, proxy)
            assert await Counter(client, PATH, 5).add(1) == 6
        assert proxy.lost.is_set()


async def test_pitfall_45_versions_wrap() -> None:
    """After 2147483647 comes -2147483648, and later -1, which in a request means "any"."""
    async with embedded_server() as server, coord.connect(server.connect_string) as zk:
        counter = Counter(zk, PATH)
        await counter.add(1)
        assert server.server is not None
        node = server.server.replica.machine.tree.nodes[PATH]
        for count, version in enumerate((2**31 - 1, -(2**31), -2, -1), 2):
            node.version = version
            assert await counter.add(1) == count
        node.version = -1
        async with trio.open_nursery() as nursery:
            for _ in range(4):  # all read it at version -1, and all but one fail
                nursery.start_soon(counter.add, 10)
        assert await counter.value() == 45


async def test_cancelled_at_any_step_it_is_added_once_or_not_at_all(autojump_clock: MockClock) -> None:
    async with open_world(1) as world:
        counter, looking = Counter(world.members[0].zk, PATH), Counter(world.zk, PATH)
        known, before = 0, 0

        async def attempt() -> None:
            nonlocal known
            known = await counter.add(1)

        async def check() -> None:
            nonlocal before, known
            await world.settle()
            value = await looking.value()
            assert value in (before, before + 1)
            assert not known or value == known
            before, known = value, 0
            if value % 2:
                await world.zk.delete(PATH)  # so that it has to be created, too
                before = 0

        assert await cancel_everywhere(attempt, check) > 10


@pytest.mark.parametrize(("theirs", "ours"), [(INT32, TEXT), (TEXT, INT32), (INT64, INT32)], ids=repr)
async def test_a_number_in_another_codec_is_a_layout_conflict(zk: Client, theirs: Codec, ours: Codec) -> None:
    await Counter(zk, PATH, codec=theirs).add(5)
    with pytest.raises(LayoutConflict, match="same codec"):
        await Counter(zk, PATH, codec=ours).add(1)
    assert await Counter(zk, PATH, codec=theirs).value() == 5


async def test_the_pause_after_a_conflict_does_not_grow_with_an_outage(nursery, autojump_clock):
    async def end_outage_with_conflict():
        await trio.sleep(60)
        await server.start()
        await is_writing.wait()
        await Counter(rival, PATH).add(1)
        limit.relative_deadline = 2.1
        proxy.let_pass()

    async with (
        embedded_server(tick_time=2) as server,
        open_proxy(server.connect_string) as proxy,
        coord.connect(proxy.hosts) as zk,
        coord.connect(server.connect_string) as rival,
    ):
        await Counter(zk, PATH).set(0)
        await server.kill()
        is_writing = proxy.hold(Op.SET_DATA)
        nursery.start_soon(end_outage_with_conflict)
        with trio.fail_after(100) as limit:
            assert await Counter(zk, PATH).add(1) == 2
