"""Control characters in znodes are escaped, so that they cannot affect the user's terminal."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from coord.cli.runner import error_line
from coord.tools.results import escape_for_terminal
from tests.integration.cli.results import Ran
from tests.integration.cli.terminal import Terminal

TITLE = "\x1b]0;owned\x07"
"""names the window"""


@pytest.mark.slow
def test_control_characters_are_escaped_for_terminals_only(
    run: Callable[[str], Ran], command: list[str]
) -> None:
    assert run(f"create /titled 'a{TITLE}b' 'world:anyone:cdrwa,digest:{TITLE}:x:r'").code == 0
    assert run("get /titled").out == f"a{TITLE}b\n"
    assert TITLE in run("getAcl /titled").out
    with Terminal([*command, "shell", "-c", "get /titled", "-c", "getAcl /titled"]) as terminal:
        assert terminal.wait_end() == 0
        assert r"a\u001b]0;owned\u0007b" in terminal.text
        assert r"'digest,'\u001b]0;owned\u0007:x" in terminal.text


@pytest.mark.parametrize(
    ("found", "shown"),
    [
        ("a\tä\r\nb\n", "a\tä\r\nb\n"),
        ("secret\rharmless", r"secret\u000dharmless"),
        ("\x9b2J\x7f\x00", r"\u009b2J\u007f\u0000"),
    ],
)
def test_all_control_characters_are_escaped(found: str, shown: str) -> None:
    assert escape_for_terminal(found.encode()).decode() == shown


def test_invalid_utf_8_cannot_hide_a_control_character() -> None:
    assert escape_for_terminal(b"\x9b2J\xc2").decode() == "\ufffd2J\ufffd"


def test_error_messages_are_escaped_too() -> None:
    assert error_line(ValueError(f"no {TITLE}")) == r"no \u001b]0;owned\u0007"
