"""Locks in different ``local:`` directories are independent. All spellings of a directory name one server."""

from __future__ import annotations

import asyncio
import pwd
from types import SimpleNamespace

import pytest
import trio

import coord
from coord import blocking
from recipes import Lock, MultiLock
from tests.integration.local.local_servers import kill_servers

PATH = "/migrate"


@pytest.fixture
def other_directory(tmp_path):
    yield tmp_path / "other"
    kill_servers(tmp_path / "other")


@pytest.mark.slow
async def test_locks_in_two_directories_are_independent(directory, other_directory):
    async with coord.connect(directory) as first, coord.connect(other_directory) as second:
        for is_reentrant in (True, False):
            async with Lock(first, PATH), Lock(second, PATH, reentrant=is_reentrant):
                assert await Lock(second, PATH).locked()
        async with MultiLock(Lock(first, PATH), Lock(second, PATH)):
            assert await Lock(first, PATH).locked()
            assert await Lock(second, PATH).locked()


@pytest.mark.slow
def test_a_task_that_holds_a_lock_in_another_directory_is_no_deadlock(directory, other_directory):
    async def is_locked_inside(zk):
        with blocking.Lock(zk, PATH) as grant:
            return zk.exists(grant.path) is not None

    async def main(first, second):
        with blocking.Lock(first, PATH):
            return await asyncio.create_task(is_locked_inside(second))

    with blocking.connect(directory) as first, blocking.connect(other_directory) as second:
        assert asyncio.run(main(first, second))


@pytest.mark.slow
async def test_a_lock_is_reentrant_under_every_spelling_of_its_directory(directory, monkeypatch, tmp_path):
    (tmp_path / "link").symlink_to(directory)
    (tmp_path / ".local/share").mkdir(parents=True)
    (tmp_path / ".local/share/coord").symlink_to(directory)
    user = SimpleNamespace(pw_dir=str(tmp_path), pw_name="user")
    monkeypatch.setattr(pwd, "getpwuid", lambda _: user)
    spellings = [
        (f"local:{directory}/", "/jobs/a"),
        (f"local:{directory}#/jobs", "/a"),
        (f"local:{tmp_path}/link", "/jobs/a"),
        (f"local:./{directory.name}", "/jobs/a"),
        (f"local:~/{directory.name}", "/jobs/a"),
        ("local:", "/jobs/a"),
        ("local:#/jobs", "/a"),
    ]
    async with coord.connect(directory) as zk, Lock(zk, "/jobs/a", reentrant=True) as outer:
        for hosts, path in spellings:
            monkeypatch.chdir(tmp_path)
            async with coord.connect(hosts) as other:
                monkeypatch.chdir(directory)
                async with Lock(other, path, reentrant=True).acquire(wait=False) as inner:
                    assert inner.token == outer.token
                with pytest.raises(trio.WouldBlock):
                    async with Lock(other, path).acquire(wait=False):
                        pass


def test_a_multi_lock_refuses_two_spellings_of_one_directory(tmp_path):
    (tmp_path / "link").symlink_to(tmp_path / "a")
    with pytest.raises(ValueError, match="must have different paths"):
        MultiLock(*(Lock(coord.connect(tmp_path / name), PATH) for name in ("a", "link")))


def test_the_directory_only_breaks_ties_in_the_order_of_a_multi_lock(tmp_path):
    """coord 0.13.0 sorts by the chroot and ignores the directory. Another order could deadlock with it."""
    locks = [Lock(coord.connect(f"local:{tmp_path}/{name}"), PATH) for name in ("b#/x", "c#/x", "a#/y")]
    assert MultiLock(*locks)._in_order == locks
    assert MultiLock(*reversed(locks))._in_order == locks
