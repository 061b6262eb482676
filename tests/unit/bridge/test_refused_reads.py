"""In a thread, `watch_config` and `Cache` report a refused read, and retry it."""

from __future__ import annotations

import json
from contextlib import ExitStack

import pytest

from coord import ACL, OPEN_ACL, Id, NoAuth, Perms, blocking

UNREADABLE = [ACL(Perms.ALL & ~Perms.READ, Id("world", "anyone"))]
both_recipes = pytest.mark.parametrize("recipe", [blocking.watch_config, blocking.Cache])


@pytest.fixture
def zk(world):
    with blocking.connect(world.hosts, timeout=30) as zk:
        zk.create("/c", b"1")
        yield zk


def state_of(watched):
    """Return the data, and whether it is marked as outdated."""
    if isinstance(watched, blocking.CachedTree):
        return int(watched["/c"].data), watched.stale
    return watched.value, isinstance(watched.error, NoAuth)


def deny_in_new_session(world, zk, caplog):
    zk.set_acl("/c", UNREADABLE)
    zk.set("/c", b"2")
    world.expire(zk)
    start = world.portal.call_sync(world._clock.current_time)
    world.pass_time_until(lambda: world._clock.current_time() > start + 3)
    assert caplog.text.count("/c cannot be read") == 1


@pytest.mark.slow
@both_recipes
def test_a_refusal_is_logged_once_is_visible_and_is_retried(world, zk, recipe, caplog):
    with recipe(zk, "/c") as watched:
        deny_in_new_session(world, zk, caplog)
        assert state_of(watched) == (1, True)
        zk.set_acl("/c", OPEN_ACL)
        world.pass_time_until(lambda: state_of(watched) == (2, False))
        zk.set("/c", b"3")
        world.pass_time_until(lambda: state_of(watched) == (3, False))


@both_recipes
def test_the_block_raises_a_refusal_that_still_applies(world, zk, recipe, caplog):
    with ExitStack() as stack:
        stack.enter_context(recipe(zk, "/c"))
        deny_in_new_session(world, zk, caplog)
        with pytest.raises(NoAuth):
            stack.close()


@both_recipes
def test_the_block_does_not_raise_a_refusal_that_ended_after_the_last_retry(world, zk, recipe, caplog):
    with recipe(zk, "/c") as watched:
        deny_in_new_session(world, zk, caplog)
        zk.set_acl("/c", OPEN_ACL)
        assert state_of(watched) == (1, True)


@both_recipes
def test_a_refusal_on_entry_is_raised(zk, recipe):
    zk.set_acl("/c", UNREADABLE)
    with pytest.raises(NoAuth), recipe(zk, "/c"):
        pytest.fail("entered")


def test_a_service_provider_still_raises_at_the_end_of_its_block(world, zk):
    zk.create("/c/web")
    with ExitStack() as stack:
        provider = stack.enter_context(blocking.ServiceProvider(zk, "/c", "web"))
        zk.set_acl("/c/web", UNREADABLE)
        world.expire(zk)
        for _ in range(10):  # the provider's read precedes the last of these
            zk.sync()
        zk.set_acl("/c/web", OPEN_ACL)
        assert provider.pick() is None  # the last list is empty
        with pytest.raises(NoAuth):
            stack.close()


@pytest.mark.slow
def test_a_service_provider_catches_up_after_a_withheld_event(world, zk, caplog):
    zk.create("/c/web")
    with blocking.ServiceProvider(zk, "/c", "web") as provider:
        zk.set_acl("/c/web", UNREADABLE)
        zk.create("/c/web/a", b'{"name": "web", "id": "a"}')
        world.pass_time_until(lambda: "/c/web cannot be read" in caplog.text)
        zk.set_acl("/c/web", OPEN_ACL)
        world.pass_time_until(lambda: provider.pick() is not None)


def test_an_explicit_json_parser_is_treated_like_the_default(zk):
    with blocking.watch_config(zk, "/c", json.loads) as config:
        values = config.eventual_values()
        assert next(values) == 1
        zk.set("/c", b"true")
        assert next(values) is True
