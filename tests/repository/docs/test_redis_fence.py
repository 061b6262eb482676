"""The manual's fence for Redis tells neighboring tokens apart, even above 2^53."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.repository.docs.documents import ROOT, blocks
from tests.support.servers import HOST, free_port
from tests.support.tools import missing_program
from tests.support.waiting import wait_until


@pytest.mark.slow
@pytest.mark.needs(missing_program("redis-server") or missing_program("redis-cli"))
def test_the_script_rejects_exactly_the_stale_tokens(tmp_path: Path) -> None:
    page = (ROOT / "docs/explanation/fencing.md").read_text(encoding="utf-8")
    (script,) = (block.text for block in blocks(page) if "redis.call" in block.text)
    port = str(free_port())

    def ask(*words: str) -> str:
        command = ["redis-cli", "-h", HOST, "-p", port, *words]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()

    def is_accepted(token: int) -> bool:
        return {"0": False, "1": True}[ask("EVAL", script, "1", "order", f"{token:019}", "sent")]

    command = ["redis-server", "--bind", HOST, "--port", port, "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as redis:
        try:
            wait_until(lambda: ask("PING") == "PONG", "Redis answers")
            for token in (9 << 32, 75_000_000 << 32 | 5, 1 << 62 | 5):
                assert [is_accepted(token + step) for step in (0, 0, -1, 1, 0)] == [
                    True,
                    True,
                    False,
                    True,
                    False,
                ]
        finally:
            redis.kill()
