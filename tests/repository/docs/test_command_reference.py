"""The command reference omits only what another command's section says in the same words."""

from __future__ import annotations

from docs.reference_pages import without_shared_text

MODEL = """\
Options:
  -w, --wait SECONDS  Wait at most
                      this long.
  --data TEXT         Names the holder.

  Exit codes:
    123  lost"""


def test_equal_text_is_omitted_however_it_is_wrapped() -> None:
    text = """\
Usage: coord elect

Options:
  -w, --wait SECONDS
                Wait at most this long.

  Exit codes:
    123  lost"""
    assert without_shared_text(text, MODEL) == (
        "Usage: coord elect",
        ["`-w, --wait SECONDS`", "its exit codes"],
    )


def test_different_text_stays() -> None:
    text = """\
Options:
  --data TEXT  Names the machine.

  Exit codes:
    123  repeated"""
    assert without_shared_text(text, MODEL) == (text, [])
