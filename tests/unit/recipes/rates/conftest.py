from __future__ import annotations

import pytest

from tests.unit.recipes.faults import open_world
from tests.unit.recipes.wall_clocks import virtual_wall_clocks


@pytest.fixture
def virtual(autojump_clock):
    """Virtual time for all clocks. Tests with this fixture start their own server."""
    with virtual_wall_clocks():
        yield


@pytest.fixture
async def world(virtual):
    async with open_world(2) as world:
        yield world
