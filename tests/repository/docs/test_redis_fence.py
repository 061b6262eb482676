"""The manual's fence for Redis rejects a former holder, even if its token is a neighbor above 2^53."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.robustness.web_trial.programs import files_of
from tests.support.servers import HOST, free_port
from tests.support.tools import missing_program
from tests.support.waiting import wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.needs(missing_program("redis-server") or missing_program("redis-cli")),
]

Ask = Callable[..., str]


@pytest.fixture
def ask(tmp_path: Path) -> Iterator[Ask]:
    """Start Redis, and yield a function that sends it a command."""
    port = str(free_port())

    def ask(*words: str) -> str:
        command = ["redis-cli", "-h", HOST, "-p", port, *words]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    command = ["redis-server", "--bind", HOST, "--port", port, "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as redis:
        try:
            wait_until(lambda: ask("PING") == "PONG", "Redis answers")
            yield ask
        finally:
            redis.kill()


def is_accepted(ask: Ask, token: int, *value: str) -> bool:
    script = files_of("explanation/fencing.md")["fence.lua"]
    return {"0": False, "1": True}[ask("EVAL", script, "1", "order", f"{token:019}", *value)]


def test_the_script_rejects_exactly_the_stale_tokens(ask: Ask) -> None:
    for token in (9 << 32, 75_000_000 << 32 | 5, 1 << 62 | 5):
        accepted = [is_accepted(ask, token + step, "sent") for step in (0, 0, -1, 1, 0)]
        assert accepted == [True, True, False, True, False]


def test_a_former_holder_cannot_write_after_its_successor_has_read(ask: Ask) -> None:
    former, successor = 41, 57
    assert is_accepted(ask, former, "sent")
    assert is_accepted(ask, successor)
    assert ask("HGET", "order", "value") == "sent"
    assert not is_accepted(ask, former, "delivered")
    assert ask("HGET", "order", "value") == "sent"
    assert is_accepted(ask, successor, "recalled")
    assert ask("HGET", "order", "value") == "recalled"
