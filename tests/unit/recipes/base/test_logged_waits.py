"""A configuration, cache or queue that waits for a long time logs the reason once."""

from __future__ import annotations

import logging

import pytest
import trio

from recipes import Cache, Queue, watch_config
from tests.unit.recipes.faults import open_world


async def first_config(zk):
    async with watch_config(zk, "/typo"):
        pass


async def config_value(zk):
    async with watch_config(zk, "/typo", default=0) as config:
        await config.wait_value(lambda value: value > 0)


async def cached_znode(zk):
    async with Cache(zk, "/typo") as tree:
        await tree.until(lambda tree: "/typo" in tree)


async def queue_item(zk):
    async with Queue(zk, "/typo").take():
        pass


@pytest.mark.parametrize(
    ("wait", "seconds", "level"),
    [
        (first_config, 10, logging.WARNING),
        (config_value, 70, logging.INFO),
        (cached_znode, 70, logging.INFO),
        (queue_item, 70, logging.INFO),
    ],
)
async def test_a_long_wait_names_its_path(autojump_clock, caplog, wait, seconds, level):
    caplog.set_level(logging.INFO, "recipes")
    async with open_world(0) as world:
        with trio.move_on_after(seconds):
            await wait(world.zk)
    [record] = [record for record in caplog.records if "still waiting for" in record.message]
    assert ("/typo" in record.message, record.levelno) == (True, level)
