"""The service provider picks from its cached view, also after failure reports and during outages."""

from __future__ import annotations

import pickle
from dataclasses import replace
from itertools import pairwise

import pytest
import trio

from coord import OPEN_ACL, BadArguments, NoAuth, SessionState
from coord.recipes.party.discovery import encode_instance
from coord.wire.records import Op
from recipes import ServiceInstance, ServiceProvider
from tests.unit.recipes.faults import EXPIRE, TIMEOUT, Step, World, cancel_everywhere, open_world, stateful

PATH = "/services"
INSTANCES = {key: ServiceInstance("web", id=key) for key in "abcd"}


async def register(zk, keys):
    for key in keys:
        await zk.create(f"{PATH}/web/{key}", encode_instance(INSTANCES[key]), make_parents=True)


async def reconnect(member):
    await member.zk.session.state.wait_value(lambda state: state is not SessionState.CONNECTED)
    member.proxy.reopen()
    await member.zk.session.state.wait_value(SessionState.CONNECTED)
    await trio.sleep(0.1)


def picks(provider, count):
    return "".join(instance.id for _ in range(count) if (instance := provider.pick()))


async def test_round_robin_starts_anywhere_and_takes_turns(zk):
    await register(zk, "abc")
    async with ServiceProvider(zk, PATH, "web") as provider:
        assert picks(provider, 6) in "abcabcabc"
    first = set()
    for _ in range(30):
        async with ServiceProvider(zk, PATH, "web") as provider:
            first.add(provider.pick())
        if len(first) > 1:
            break
    assert len(first) > 1


async def test_random_picks_reach_every_instance_that_is_not_failing(zk):
    await register(zk, "abc")
    async with ServiceProvider(zk, PATH, "web", strategy="random") as provider:
        provider.report_failure(INSTANCES["c"])
        picked = picks(provider, 100)
    assert set(picked) == {"a", "b"}
    assert any(one == other for one, other in pairwise(picked))


async def test_reports_expire_and_are_ignored_if_all_instances_fail(autojump_clock, zk):
    await register(zk, "ab")
    async with ServiceProvider(zk, PATH, "web", avoid_for=4) as provider:
        provider.report_failure(INSTANCES["a"])
        await trio.sleep(3)
        assert picks(provider, 2) == "bb"
        provider.report_failure(INSTANCES["b"])
        assert picks(provider, 2) == "ab"
        await trio.sleep(2)
        assert picks(provider, 2) == "aa"


@pytest.mark.slow
async def test_the_last_view_outlasts_the_session(autojump_clock):
    async with open_world(1) as world:
        await register(world.zk, "a")
        (member,) = world.members
        async with ServiceProvider(member.zk, PATH, "web") as provider:
            session = member.zk.session.id
            member.proxy.close()
            await world.zk.delete(f"{PATH}/web/a")
            await register(world.zk, "b")
            await trio.sleep(3 * TIMEOUT)
            assert picks(provider, 2) == "aa"
            await world.heal()
            assert member.zk.session.id != session
            assert picks(provider, 2) == "bb"


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [3, 3 * TIMEOUT], ids=["same session", "new session"])
async def test_instances_get_one_session_timeout_to_return_after_an_outage(autojump_clock, seconds):
    async with open_world(1) as world:
        await register(world.zk, "abc")
        (member,) = world.members
        async with ServiceProvider(member.zk, PATH, "web") as provider:
            member.proxy.close()
            await world.zk.delete_recursive(f"{PATH}/web")
            await trio.sleep(seconds)
            await reconnect(member)
            assert sorted(picks(provider, 3)) == list("abc")
            await register(world.zk, "abd")
            await world.zk.set(f"{PATH}/web/b", encode_instance(replace(INSTANCES["b"], enabled=False)))
            await trio.sleep(1)
            await world.zk.delete(f"{PATH}/web/b")  # it has drained, and must not be picked again
            member.proxy.cut()  # a short disconnection neither ends nor extends the time
            await trio.sleep(TIMEOUT - 2)
            assert sorted(picks(provider, 3)) == list("acd")
            await trio.sleep(1)
            assert sorted(picks(provider, 4)) == list("aadd")


async def test_an_instance_that_has_returned_after_an_outage_can_leave_at_once(autojump_clock):
    async with open_world(1) as world:
        await register(world.zk, "ab")
        (member,) = world.members
        async with ServiceProvider(member.zk, PATH, "web") as provider:
            member.proxy.close()
            await world.zk.delete_recursive(f"{PATH}/web")
            await trio.sleep(3)
            await reconnect(member)
            await register(world.zk, "a")
            await world.settle()
            await world.zk.delete(f"{PATH}/web/a")
            await world.settle()
            assert picks(provider, 2) == "bb"


async def test_an_instance_whose_old_session_outlasts_the_outage_gets_time_to_return(autojump_clock):
    async with open_world(1) as world:
        await register(world.zk, "ab")
        (member,) = world.members
        async with ServiceProvider(member.zk, PATH, "web") as provider:
            member.proxy.close()
            await trio.sleep(3)
            await reconnect(member)
            await world.zk.set(f"{PATH}/web/b", encode_instance(replace(INSTANCES["b"], enabled=False)))
            await world.settle()
            await world.zk.delete_recursive(f"{PATH}/web")
            await world.settle()
            assert picks(provider, 2) == "aa"  # the other instance has drained


async def test_a_short_disconnection_retains_no_instance(autojump_clock):
    async with open_world(1) as world:
        await register(world.zk, "ab")
        (member,) = world.members
        async with ServiceProvider(member.zk, PATH, "web") as provider:
            member.proxy.close()
            await world.zk.delete(f"{PATH}/web/a")
            await reconnect(member)
            assert picks(provider, 2) == "bb"


async def test_it_works_until_its_last_block_ends(autojump_clock, zk):
    provider = ServiceProvider(zk, PATH, "web")
    async with provider:
        async with provider:
            assert provider.pick() is None
        await register(zk, "a")
        await trio.sleep(1)
        assert provider.pick() == INSTANCES["a"]

    async def attempt():
        async with provider:
            await trio.lowlevel.checkpoint()

    async def is_closed():
        with pytest.raises(RuntimeError, match="inside its `with` block"):
            provider.pick()

    assert await cancel_everywhere(attempt, is_closed) > 3


async def test_a_refused_read_ends_the_block(zk):
    await register(zk, "a")

    async def lose_access():
        async with ServiceProvider(zk, PATH, "web"):
            await zk.set_acl(f"{PATH}/web", [OPEN_ACL[0]._replace(perms=30)])  # everything but READ
            await zk.set(f"{PATH}/web/a", b"")
            await trio.sleep(5)

    with pytest.raises(NoAuth):
        await lose_access()


async def test_invalid_use_is_rejected(zk):
    for options in ({"strategy": "sticky"}, {"avoid_for": -1}, {"avoid_for": float("nan")}):
        with pytest.raises(ValueError, match=f"{next(iter(options))} must be"):
            ServiceProvider(zk, PATH, "web", **options)
    for path, name in (("services", "web"), (PATH, "a/b"), (PATH, "")):
        with pytest.raises(BadArguments):
            ServiceProvider(zk, path, name)
    async with ServiceProvider(zk, PATH, "web") as provider:
        with pytest.raises(TypeError, match="got None"):
            provider.report_failure(provider.pick())
        with pytest.raises(TypeError, match="connect"):
            pickle.dumps(provider)


class Model:
    """The registered instances, the reports, and the views that a provider with faults may still have."""

    def __init__(self):
        self.enabled: dict[str, bool] = {}
        self.avoided_until: dict[str, float] = {}
        self.views = [set()]
        self.retained: set[str] = set()
        """The instances that the provider may have known during a fault since it was last healed."""

    async def change(self, zk, action, key):
        path = f"{PATH}/web/{key}"
        if key not in self.enabled:
            await register(zk, key)
            self.enabled[key] = True
        elif action == "toggle":
            self.enabled[key] = not self.enabled[key]
            await zk.set(path, encode_instance(replace(INSTANCES[key], enabled=self.enabled[key])))
        else:
            await zk.delete(path)
            del self.enabled[key]
        self.views.append({key for key, enabled in self.enabled.items() if enabled})

    def check(self, provider):
        """Twelve picks are whole rounds over one of the views, to which an outage may add retained instances.
        Older views must never return."""
        picked = sorted(picks(provider, 12))
        extra = self.retained.intersection(picked)
        while self.views and picked != self._expected(self.views[0] | extra):
            del self.views[0]
        assert self.views, picked

    def _expected(self, view):
        choices = {key for key in view if self.avoided_until.get(key, 0) <= trio.current_time()} or view
        return sorted(list(choices) * (12 // len(choices))) if choices else []


@stateful(
    *("add_or_remove", "add_or_remove", "toggle", "report", "heal", "lose_read"),
    *("cut", "suspend", "resume", "pass", "pass", EXPIRE),
    members=1,
    examples=10,
)
async def test_the_picks_match_the_model(world: World, steps: list[Step]) -> None:
    model, (member,) = Model(), world.members
    has_fault = False
    async with ServiceProvider(member.zk, PATH, "web", avoid_for=7.5) as provider:
        for step in (*steps, Step("heal", 0, 0)):
            key = "abcd"[step.number % 4]
            match step.action:
                case "add_or_remove" | "toggle":
                    await model.change(world.zk, step.action, key)
                case "report":
                    provider.report_failure(INSTANCES[key])
                    model.avoided_until[key] = trio.current_time() + 7.5
                case "lose_read":
                    op = (Op.GET_CHILDREN, Op.GET_CHILDREN2, Op.GET_DATA, Op.MULTI_READ)[step.number % 4]
                    member.proxy.swallow_reply(op, then_closed=step.number > 3)
                case "heal":
                    await world.heal()
                    await trio.sleep(TIMEOUT)  # The last view is retained this long after a late reconnect.
                    del model.views[:-1]
                    has_fault = False
                    model.retained.clear()
                case _:
                    await world.inflict(step)
            has_fault |= step.action in ("suspend", "lose_read", EXPIRE)
            if has_fault:
                model.retained.update(*model.views)
            await world.settle()
            model.check(provider)
