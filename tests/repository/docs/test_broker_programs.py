"""The manual's brokers end on SIGTERM while they wait for their first connection."""

import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS

PAGE = (Path(__file__).parents[3] / "docs" / "howto" / "brokers.md").read_text()
PROGRAMS = dict(re.findall(r"\*\*`(\w+\.py)`\*\*\n\n```python\n(.*?)```", PAGE, re.DOTALL))


@pytest.mark.slow
@pytest.mark.parametrize("name", ["broker.py", "broker_threads.py", "broker_asyncio.py"])
def test_a_broker_ends_on_sigterm_before_it_has_connected(name: str, tmp_path: Path) -> None:
    assert "127.0.0.1:2181" in PROGRAMS[name]
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(WAIT_SECONDS)
        program = tmp_path / name
        program.write_text(PROGRAMS[name].replace(":2181", f":{silent.getsockname()[1]}"))
        with subprocess.Popen([sys.executable, program, "1"]) as broker:
            try:
                silent.accept()[0].close()
                broker.terminate()
                assert broker.wait(WAIT_SECONDS) == -signal.SIGTERM
            finally:
                broker.kill()
