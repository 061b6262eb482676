"""Elections: one leader at a time, terms that end in time, and observers."""

from __future__ import annotations

import pytest
import trio

import coord
from coord import Client
from recipes import CURATOR_LATCH, Contender, Election, Grant, LeadershipLost, LockLost
from tests.support.proxy import open_proxy
from tests.support.waiting import time_limit
from tests.unit.recipes.contenders import delete_unnoticed, end_session, until_waiting

PATH = "/service/leader"


async def test_one_leads_at_a_time(hosts: str) -> None:
    leading = 0
    terms: list[int] = []

    async def serve(term: Grant) -> str:
        nonlocal leading
        leading += 1
        assert leading == 1
        await term.verify()
        terms.append(term.token)
        leading -= 1
        return "done"

    async def candidate() -> None:
        async with coord.connect(hosts) as zk:
            assert await Election(zk, PATH).run(serve) == "done"

    async with trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(candidate)
    assert len(terms) == 5
    assert terms == sorted(terms)


async def test_a_leader_can_have_deadlines_of_its_own(zk: Client) -> None:
    """They end neither the term nor the campaign, and `run` raises the leader's error as it is."""

    async def serve(term: Grant) -> None:
        with trio.move_on_after(0) as scope:
            await trio.sleep_forever()
        assert scope.cancelled_caught
        await term.verify()
        try:
            with trio.fail_after(0):
                await trio.sleep_forever()
        except trio.TooSlowError as error:
            errors.append(error)
            raise

    errors: list[trio.TooSlowError] = []
    with pytest.raises(trio.TooSlowError) as caught:
        await Election(zk, PATH).run(serve)
    assert errors == [caught.value]


async def test_pitfall_34_a_leader_that_loses_its_term_campaigns_again(hosts: str) -> None:
    stopped = 0
    async with coord.connect(hosts, timeout=30) as zk:

        async def serve(term: Grant) -> int:
            nonlocal stopped
            if stopped == 2:
                return term.token
            await end_session(hosts, zk)
            try:
                await trio.sleep_forever()
            finally:
                stopped += 1
            raise AssertionError

        token = await Election(zk, PATH).run(serve, pause=0.0)
    assert stopped == 2
    assert token > 0


async def test_a_call_that_fails_because_the_session_ended_is_a_loss_too(hosts: str) -> None:
    terms = 0
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:

        async def serve(term: Grant) -> str:
            nonlocal terms
            terms += 1
            if terms == 2:
                return "second"
            proxy.close()
            await zk.session.state.wait_value(coord.SessionState.SUSPENDED)
            await end_session(hosts, zk)
            proxy.reopen()
            with trio.CancelScope(shield=True):  # so that the call notices the loss
                await zk.get("/")
            return "first"

        assert await Election(zk, PATH).run(serve, pause=0.0) == "second"


async def test_exceptions_of_the_leader_are_raised(zk: Client) -> None:
    failure = KeyError("mine")

    async def serve(_: Grant) -> None:
        raise failure

    with pytest.raises(KeyError) as caught:
        await Election(zk, PATH).run(serve)
    assert caught.value is failure
    assert await zk.children(PATH) == []

    async def expire(_: Grant) -> None:
        raise coord.SessionExpired  # from another client: this term is not over

    with pytest.raises(coord.SessionExpired):
        await Election(zk, PATH).run(expire)


async def test_a_lost_term_is_marked_as_lost(hosts: str) -> None:
    async with coord.connect(hosts, timeout=30) as zk:
        async with Election(zk, PATH, layout=CURATOR_LATCH).lead() as term:
            assert "-latch-" in term.path
        with pytest.raises(LeadershipLost):  # noqa: PT012 (the whole block raises)
            async with Election(zk, PATH).lead():
                await end_session(hosts, zk)
                await trio.sleep_forever()


async def test_observers_see_the_leader(hosts: str, zk: Client) -> None:
    async with (
        coord.connect(hosts, timeout=30) as one,
        coord.connect(hosts, timeout=30) as two,
        Election(zk, PATH).observe() as leaders,
        trio.open_nursery() as nursery,
    ):

        async def next_leader() -> Contender | None:
            with time_limit("the next leader", 10):
                return await anext(leaders)

        assert await next_leader() is None
        over = trio.Event()

        async def lead(client: Client, name: bytes, until: trio.Event) -> None:
            async with Election(client, PATH, name).lead():
                await until.wait()

        nursery.start_soon(lead, one, b"one", over)
        first = await next_leader()
        assert first is not None
        assert (first.data, first.session_id, first.order) == (b"one", one.session.id, 0)
        nursery.start_soon(lead, two, b"two", trio.Event())
        await until_waiting(zk, PATH, 2)
        over.set()
        second = await next_leader()
        assert second is not None
        assert second.data == b"two"
        assert second.czxid > first.czxid
        await zk.set(second.path, b"renamed")  # the leader changes its data
        third = await next_leader()
        assert third is not None
        assert third.data == b"renamed"
        nursery.cancel_scope.cancel()


async def test_observing_continues_after_the_observer_has_lost_its_session(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as observer, Election(observer, PATH).observe() as leaders:
        assert await anext(leaders) is None
        await end_session(hosts, observer)
        async with trio.open_nursery() as nursery:
            seen = trio.Event()

            async def watch() -> None:
                leader = await anext(leaders)
                assert leader is not None
                assert leader.session_id == zk.session.id
                seen.set()

            nursery.start_soon(watch)
            async with Election(zk, PATH).lead():
                await seen.wait()


async def test_the_loss_of_another_leadership_is_an_ordinary_exception(zk: Client) -> None:
    async def lead(term: Grant) -> None:
        async with Election(zk, "/service/other").lead() as other:
            await delete_unnoticed(zk, other)
            await other.verify()

    with time_limit("the error ends the election", 5), pytest.raises(LeadershipLost) as caught:
        await Election(zk, PATH).run(lead, pause=0.0)
    assert caught.value.path.startswith("/service/other")


async def test_a_refused_write_ends_the_term(zk: Client) -> None:
    terms = 0

    async def lead(term: Grant) -> str:
        nonlocal terms
        terms += 1
        if terms == 1:
            await zk.delete(term.path)
        async with term.transaction() as transaction:
            transaction.create("/written")
        return "written"

    assert await Election(zk, PATH).run(lead, pause=0.0) == "written"
    assert terms == 2


@pytest.mark.parametrize("another", [False, True])
async def test_several_tasks_may_report_the_loss(hosts: str, another: bool) -> None:
    """The result is the same as with one task: another term, unless a task reports something else."""
    terms = 0
    async with open_proxy(hosts) as proxy, coord.connect(proxy.hosts, timeout=30) as zk:

        async def fail() -> None:
            try:
                await trio.sleep_forever()
            finally:
                raise KeyError("mine")

        async def serve(_: Grant) -> str:
            nonlocal terms
            terms += 1
            if terms == 2:
                return "second"
            proxy.close()
            await zk.session.state.wait_value(coord.SessionState.SUSPENDED)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(zk.get, "/")
                nursery.start_soon(zk.exists, "/")
                if another:
                    nursery.start_soon(fail)
                await end_session(hosts, zk)
                proxy.reopen()
            raise AssertionError

        if not another:
            assert await Election(zk, PATH).run(serve, pause=0.0) == "second"
            return
        with pytest.raises(ExceptionGroup) as caught:
            await Election(zk, PATH).run(serve, pause=0.0)
        assert caught.value.subgroup(KeyError) is not None


async def test_a_leader_that_ignores_a_request_can_still_be_found(hosts: str, zk: Client) -> None:
    async with coord.connect(hosts, timeout=30) as other, Election(zk, PATH, b"host7:8080").lead() as term:
        election = Election(other, PATH)
        async with election.observe() as leaders:
            first = await anext(leaders)
            for _ in range(2):  # asking twice is the same as once
                assert await election.request_release() == 1
            with time_limit("the revocation arrives", 10):
                await term.wait_revoked()
            (now,) = await election.contenders()
            assert first is not None
            assert first.data == now.data == b"host7:8080"
            await zk.set(term.path, b"host7:9090")  # the next state: the request was none
            with time_limit("the next leader", 10):
                second = await anext(leaders)
            assert second is not None
            assert second.data == b"host7:9090"


async def test_a_campaign_takes_the_options_of_a_lock(hosts: str, zk: Client) -> None:
    election = Election(zk, PATH, b"host7")
    async with coord.connect(hosts, timeout=30) as other, election.lead(data=b"host7, again"):
        (leader,) = await election.contenders()
        assert leader.data == b"host7, again"
        for refusal, options in ((trio.WouldBlock, {"wait": False}), (trio.TooSlowError, {"timeout": 0.1})):
            with pytest.raises(refusal):
                async with Election(other, PATH).lead(**options):
                    pytest.fail("elected")
    async with election.lead(on_loss="move_on") as term:
        await end_session(hosts, zk)
        await trio.sleep_forever()
    assert term.lost


FAILURES: dict[str, tuple[Exception, bool]] = {
    "connection": (coord.ConnectionLost(), True),
    "session": (coord.SessionExpired(), True),  # from another client; our session is still alive
    "group": (
        ExceptionGroup("", [coord.ConnectionLost(), ExceptionGroup("", [coord.SessionExpired()])]),
        True,
    ),
    "large request": (coord.RequestTooLarge(10), False),
    "other": (KeyError("mine"), False),
    "mixed group": (ExceptionGroup("", [coord.ConnectionLost(), KeyError("mine")]), False),
    "another leadership": (LeadershipLost("not this one"), False),
}


@pytest.mark.parametrize("again", [False, True])
@pytest.mark.parametrize(("failure", "ends_its_term_only"), FAILURES.values(), ids=FAILURES)
async def test_with_again_it_continues_after_connection_failures(
    zk: Client, failure: Exception, ends_its_term_only: bool, again: bool
) -> None:
    tokens: list[int] = []

    async def serve(term: Grant) -> str:
        tokens.append(term.token)
        if len(tokens) == 2:
            return "second"
        raise failure

    election = Election(zk, PATH)
    if again and ends_its_term_only:
        assert await election.run(serve, pause=0, again=True) == "second"
        assert tokens[0] < tokens[1]  # somebody else could have led in between
    else:
        with pytest.raises(type(failure)) as caught:
            await election.run(serve, pause=0, again=again)
        assert caught.value is failure


@pytest.mark.parametrize("again", [False, True])
async def test_with_again_it_continues_after_losing_all_grants_of_the_session(
    hosts: str, again: bool
) -> None:
    terms = 0
    async with coord.connect(hosts, timeout=30) as zk:

        async def serve(term: Grant) -> str:
            nonlocal terms
            terms += 1
            if terms == 2:
                return "second"
            try:
                await end_session(hosts, zk)
                await trio.sleep_forever()
            finally:
                raise LockLost("also held in this session")

        if again:
            assert await Election(zk, PATH).run(serve, pause=0, again=True) == "second"
        else:
            with pytest.raises(LockLost):
                await Election(zk, PATH).run(serve, pause=0)


async def test_stop_cancels_the_leader_and_the_next_candidate_takes_over(zk: Client) -> None:
    first, results = Election(zk, PATH), []

    async def serve(term: Grant) -> None:
        await until_waiting(zk, PATH, 2)
        first.stop()
        await trio.sleep_forever()

    async def run_first() -> None:
        results.append(await first.run(serve, again=True))

    with time_limit("the second candidate leads"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_first)
            await until_waiting(zk, PATH, 1)
            async with Election(zk, PATH).lead() as term:
                await term.verify()
        assert results == [None]
        assert await first.run(serve) is None
