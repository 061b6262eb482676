"""A parsed value in a znode: always the latest valid one. Pitfalls: see tests/known_bugs.md.

Pitfall 51: cannot occur, since the watch is that of `watch_data`, and is closed with the block.
"""

# ruff: noqa: SIM117 (the whole `async with` block is expected to raise)

from __future__ import annotations

import json
import logging
import sys
from collections.abc import Awaitable, Callable

import pytest
import trio
from trio.testing import MockClock

import coord
from coord import Client, NoAuth, NoNode, SessionState
from coord.testing import embedded_server
from coord.wire.records import Op
from recipes import LiveConfig, watch_config
from tests.support.proxy import open_proxy
from tests.support.waiting import until
from tests.unit.recipes.contenders import end_session
from tests.unit.recipes.faults import cancel_everywhere

PATH = "/config/app"


def equal_to(wanted: object) -> Callable[[object], bool]:
    return lambda value: value == wanted


async def until_error(config: LiveConfig[int]) -> Exception:
    await until(lambda: config.error is not None)
    assert config.error is not None
    return config.error


async def test_the_value_follows_the_znode(zk: Client) -> None:
    await zk.create(PATH, b'{"on": false}', make_parents=True)
    config: LiveConfig[dict[str, bool]]
    async with watch_config(zk, PATH) as config:
        assert config.value == {"on": False}
        assert config.error is None
        stat = await zk.set(PATH, b'{"on": true}')
        assert await config.wait_value(lambda value: value["on"]) == {"on": True}
        assert config.stat == stat


async def test_the_methods_that_wait(zk: Client) -> None:
    await zk.create(PATH, b"1", make_parents=True)
    async with watch_config(zk, PATH, int) as config, trio.open_nursery() as nursery:
        seen: list[int] = []
        changes: list[tuple[int, int]] = []

        async def values() -> None:
            async for value in config.eventual_values():
                seen.append(value)
                if value == 3:
                    break

        async def transitions() -> None:
            async for change in config.transitions(lambda value, old: value > old):
                changes.append(change)
                break

        nursery.start_soon(values)
        nursery.start_soon(transitions)
        await trio.testing.wait_all_tasks_blocked()
        await zk.set(PATH, b"2")
        await config.wait_value(equal_to(2))
        await trio.testing.wait_all_tasks_blocked()

        async def set_it() -> None:
            await zk.set(PATH, b"3")

        nursery.start_soon(set_it)
        assert await config.wait_transition() == (3, 2)
    assert (seen, changes) == ([1, 2, 3], [(2, 1)])


async def test_an_invalid_value_is_shown_as_an_error_and_not_used(
    zk: Client, caplog: pytest.LogCaptureFixture
) -> None:
    await zk.create(PATH, b"1", make_parents=True)
    async with watch_config(zk, PATH, int) as config:
        with caplog.at_level(logging.WARNING, logger="recipes.config"):
            await zk.set(PATH, b"one")
            error = await until_error(config)
        assert isinstance(error, ValueError)
        assert config.value == 1
        assert config.stat is not None
        assert config.stat.version == 0
        assert "/config/app could not be parsed; keeping the last valid value" in caplog.text
        await zk.set(PATH, b"2")
        assert await config.wait_value(equal_to(2)) == 2
        assert config.error is None
        await zk.set(PATH, b"two")
        await until_error(config)
        await zk.set(PATH, b"2")  # the same value, but no error any longer
        await until(lambda: config.error is None)


async def test_an_exception_of_a_condition_goes_to_its_caller(zk: Client) -> None:
    """It does not affect the value, or other waiting tasks."""
    await zk.create(PATH, b'{"a": 1}', make_parents=True)
    parse: Callable[[bytes], dict[str, int]] = json.loads
    async with watch_config(zk, PATH, parse) as config, trio.open_nursery() as nursery:

        async def fail(wait: Callable[[], Awaitable[object]]) -> None:
            with pytest.raises(KeyError, match="missing"):
                await wait()

        nursery.start_soon(
            fail, lambda: config.wait_value(lambda value: value["a"] == 2 and value["missing"] > 0)
        )
        nursery.start_soon(fail, lambda: config.wait_transition(lambda value, old: value["missing"] > 0))
        values = config.eventual_values(lambda value: value["a"] == 2 and value["missing"] > 0)
        nursery.start_soon(fail, lambda: anext(values))
        nursery.start_soon(fail, lambda: anext(config.transitions(lambda value, old: value["missing"] > 0)))
        nursery.start_soon(config.wait_value, lambda value: value["a"] == 2)  # waits for the present value
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.deadline = trio.current_time() + 5
        await zk.set(PATH, b'{"a": 2}')
    assert not nursery.cancel_scope.cancelled_caught
    assert (config.value, config.error) == ({"a": 2}, None)


async def test_nan_is_yielded_once(zk: Client) -> None:
    await zk.create(PATH, b"NaN", make_parents=True)
    seen: list[float] = []
    async with watch_config(zk, PATH, float) as config:
        with trio.move_on_after(0.2):
            async for value in config.eventual_values():
                seen.append(value)
                assert len(seen) == 1


async def test_starting_with_an_invalid_value(zk: Client) -> None:
    await zk.create(PATH, b"{", make_parents=True)
    with pytest.raises(json.JSONDecodeError):
        async with watch_config(zk, PATH):
            pytest.fail("entered")
    with pytest.raises(json.JSONDecodeError, match=f"{PATH} has invalid data"):
        async with watch_config(zk, PATH, default={"on": False}):
            pytest.fail("entered")


async def test_starting_with_an_empty_znode(zk: Client) -> None:
    await zk.ensure_path(PATH)
    with pytest.raises(json.JSONDecodeError):
        async with watch_config(zk, PATH):
            pytest.fail("entered")
    async with watch_config(zk, PATH, default={"on": False}) as config:
        assert config.value == {"on": False}
    async with watch_config(zk, PATH, bytes.split, default=[b"guest"]) as users:
        assert users.value == []  # empty data is valid for this parser


async def test_an_emptied_znode_does_not_start_with_the_default(zk: Client) -> None:
    await zk.create(PATH, b'{"payments": false}', make_parents=True)
    await zk.set(PATH, b"")
    with pytest.raises(json.JSONDecodeError) as caught:
        async with watch_config(zk, PATH, default={"payments": True}):
            pytest.fail("entered")
    assert f"{PATH} has invalid data" in caught.value.__notes__[0]
    async with watch_config(zk, PATH, bytes.split, default=[b"guest"]) as users:
        assert users.value == []
    await zk.delete(PATH)
    async with watch_config(zk, PATH, default={"payments": True}) as config:
        assert config.value == {"payments": True}


@pytest.mark.parametrize("parse", [json.loads, int])
async def test_the_log_does_not_quote_invalid_data(
    zk: Client, caplog: pytest.LogCaptureFixture, parse: Callable[[bytes], int]
) -> None:
    await zk.create(PATH, b"1", make_parents=True)
    async with watch_config(zk, PATH, parse) as config:
        await zk.set(PATH, '{"password": "hunter2", "city": "Köln"}'.encode("latin-1"))
        error = await until_error(config)
    assert "hunter2" in repr(error)
    assert type(error).__name__ in caplog.text
    assert "hunter2" not in caplog.text


async def test_entering_waits_for_a_missing_znode(zk: Client) -> None:
    entered = trio.Event()

    async def create() -> None:
        await trio.testing.wait_all_tasks_blocked()
        assert not entered.is_set()
        await zk.create(PATH, b"1", make_parents=True)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(create)
        async with watch_config(zk, PATH, int) as config:
            entered.set()
            assert config.value == 1
            await zk.delete(PATH)
            assert isinstance(await until_error(config), NoNode)
            assert config.value == 1
            await zk.create(PATH, b"2")
            assert await config.wait_value(equal_to(2)) == 2
            assert config.error is None


async def test_the_default_is_used_for_a_missing_znode(zk: Client) -> None:
    async with watch_config(zk, PATH, int, default=None) as config:
        assert (config.value, config.stat, config.error) == (None, None, None)
        await zk.create(PATH, b"1", make_parents=True)
        await config.wait_value(equal_to(1))
        await zk.delete(PATH)
        await config.wait_value(equal_to(None))
        assert (config.stat, config.error) == (None, None)


@pytest.mark.parametrize("session_too", [False, True], ids=["connection", "session"])
async def test_pitfall_48_changes_during_an_interruption_are_seen(
    hosts: str, zk: Client, session_too: bool
) -> None:
    await zk.create(PATH, b"1", make_parents=True)
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as reader:
        async with watch_config(reader, PATH, int) as config:
            proxy.close()
            await reader.session.state.wait_value(SessionState.SUSPENDED)
            if session_too:
                await end_session(hosts, reader)
            await zk.delete(PATH)
            await zk.create(PATH, b"2")
            proxy.reopen()
            assert await config.wait_value(equal_to(2)) == 2
            proxy.swallow_reply(Op.GET_DATA)
            await zk.set(PATH, b"3")
            assert await config.wait_value(equal_to(3)) == 3


@pytest.mark.parametrize("failure", [ValueError("mine"), ExceptionGroup("mine", [ValueError("inner")])])
async def test_exceptions_of_the_block_are_raised_as_they_are(zk: Client, failure: Exception) -> None:
    with pytest.raises(type(failure)) as caught:
        async with watch_config(zk, PATH, default=1):
            raise failure
    assert caught.value is failure
    with trio.CancelScope() as scope:
        async with watch_config(zk, PATH, default=1):
            scope.cancel()
            await trio.sleep_forever()
    assert scope.cancelled_caught
    with trio.CancelScope(deadline=trio.current_time() + 0.1) as scope:
        async with watch_config(zk, PATH):  # waits for the znode
            pytest.fail("entered")
    assert scope.cancelled_caught


async def test_errors_of_reading_end_the_block(zk: Client) -> None:
    closed = [coord.ACL(coord.Perms.ALL, coord.Id("digest", "nobody:nothing"))]
    await zk.create("/closed", acl=closed)
    with pytest.raises(NoAuth):
        async with watch_config(zk, "/closed", default=1):
            await trio.sleep_forever()
    with pytest.raises(coord.BadArguments):
        async with watch_config(zk, "config"):
            pytest.fail("entered")


@pytest.mark.slow
async def test_cancelled_at_any_step_it_leaves_no_watch(autojump_clock: MockClock) -> None:
    async with embedded_server() as server, coord.connect(server.connect_string, timeout=30) as zk:
        await zk.create("/c", b"0")

        async def attempt() -> None:
            async with watch_config(zk, "/c", int) as config:
                await zk.set("/c", b"1")
                await config.wait_value(equal_to(1))

        async def nothing_stays() -> None:
            await zk.set("/c", b"0")
            await zk.sync()
            async with await trio.open_tcp_stream("127.0.0.1", server.port) as stream:
                await stream.send_all(b"wchs")
                answer = b"".join([chunk async for chunk in stream])
            assert b"Total watches:0" in answer, answer

        assert await cancel_everywhere(attempt, nothing_stays) > 10


async def test_the_warning_says_whether_the_default_is_in_use(
    zk: Client, caplog: pytest.LogCaptureFixture
) -> None:
    async with watch_config(zk, PATH, int, default=0) as config:
        await zk.create(PATH, b"one", make_parents=True)
        assert isinstance(await until_error(config), ValueError)
        assert config.value == 0
        assert "/config/app could not be parsed; using the default" in caplog.text
        assert "last valid value" not in caplog.text
        await zk.set(PATH, b"2")
        await config.wait_value(equal_to(2))
        await zk.set(PATH, b"two")
        await until_error(config)
        assert "/config/app could not be parsed; keeping the last valid value" in caplog.text


async def test_a_deletion_is_not_logged_as_invalid_data(zk: Client, caplog: pytest.LogCaptureFixture) -> None:
    await zk.create(PATH, b"1", make_parents=True)
    async with watch_config(zk, PATH, int) as config:
        await zk.delete(PATH)
        await until_error(config)
        assert config.value == 1
    assert "/config/app was deleted; keeping the last valid value" in caplog.text
    assert "parsed" not in caplog.text


async def test_a_new_stat_is_never_visible_before_its_value(zk):
    """Another thread can read `stat` and then `value` between any two lines of the update."""
    seen = set()

    def read_both(frame, event, argument):
        if frame.f_globals is not vars(sys.modules[type(config).__module__]):
            return None
        seen.add((config.stat.version, config.value))
        return read_both

    await zk.create("/c", b"0")
    async with watch_config(zk, "/c") as config:
        previous = sys.gettrace()
        sys.settrace(read_both)
        try:
            await zk.set("/c", b"1")
            await config.wait_value(lambda value: value == 1)
        finally:
            sys.settrace(previous)
    assert {(0, 0), (1, 1)} <= seen
    assert (1, 0) not in seen
