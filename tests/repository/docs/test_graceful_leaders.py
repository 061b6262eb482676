"""The manual's leader for threads finishes its piece of work after SIGTERM."""

import subprocess
import sys

import pytest

from tests.repository.docs.documents import ROOT, blocks
from tests.support.servers import Implementation, ServerProcess
from tests.support.waiting import WAIT_SECONDS

INTERRUPTED_SIDE_EFFECT = """
import signal
import threading


def side_effect(term):
    print("side effect")
    if not term.stopping:
        signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
        term.wait_stopping()
"""


@pytest.mark.slow
def test_sigterm_between_two_side_effects_does_not_skip_the_second(tmp_path):
    text = (ROOT / "docs" / "howto" / "elections.md").read_text(encoding="utf-8")
    [example] = [block.text for block in blocks(text) if block.caption == "leader_threads.py"]
    assert "term.ensure(" in example
    program = INTERRUPTED_SIDE_EFFECT + example.replace("time.sleep(0.5)", "side_effect(term)")
    with ServerProcess(tmp_path, implementation=Implementation.COORD) as server:
        command = [sys.executable, "-c", program.replace("127.0.0.1:2181", server.hosts)]
        output = subprocess.check_output(command, cwd=ROOT, text=True, timeout=WAIT_SECONDS)
    assert output.splitlines() == ["leading", "side effect", "side effect", "stepping down"]
