"""The manual says correctly how long a number of tries lasts, and its consumers survive an outage."""

from __future__ import annotations

import inspect
import re
from typing import Final

import pytest

from coord.recipes.queues.backoff import retry_delay
from recipes import Queue
from tests.repository.docs.documents import ROOT, blocks

HOWTO: Final = ROOT / "docs" / "howto"
OUTAGE_SECONDS: Final = 300
UNIT_SECONDS: Final = {"seconds": 1, "minutes": 60}


def seconds_until_last_try(tries: int) -> float:
    longest = inspect.signature(Queue).parameters["longest_delay"].default
    return sum(retry_delay(failures, longest) for failures in range(1, tries))


def test_the_table_gives_the_duration_of_the_tries() -> None:
    page = (HOWTO / "queues.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| (\d+) \| (\d+) (seconds|minutes)", page, re.MULTILINE)
    assert rows
    for tries, number, unit in rows:
        assert seconds_until_last_try(int(tries)) // UNIT_SECONDS[unit] == int(number)


@pytest.mark.parametrize("name", ["queues.md", "shutdown.md"])
def test_the_programs_for_copying_survive_an_outage_of_several_minutes(name: str) -> None:
    page = (HOWTO / name).read_text(encoding="utf-8")
    programs = "".join(block.text for block in blocks(page) if block.caption.endswith(".py"))
    limits = re.findall(r"tries=(\d+)", programs)
    assert limits
    assert min(seconds_until_last_try(int(tries)) for tries in limits) > OUTAGE_SECONDS
