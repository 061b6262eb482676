"""Telling real secrets from placeholders that were never filled in."""

from __future__ import annotations

import pytest

from coord.internal.user_files.text_files import is_placeholder


@pytest.mark.parametrize(
    "text",
    [
        *("${SECRET}", '"${SECRET}"', "'$SECRET'", "$SECRET", "$zk_password", "$(SECRET)", "%SECRET%"),
        *("secret=${SECRET}", 'secret: "${SECRET}"', "{{ secret }}", "{secret}", "<your secret>"),
        *("changeme", "change-me-please", "CHANGE_ME_CHANGE_ME", "  ${SECRET}\n"),
    ],
)
def test_a_placeholder_is_unfilled(text: str) -> None:
    assert is_placeholder(text)


@pytest.mark.parametrize(
    "text", ["", "$ecret", "pa$$word", "100%", "%", "a<b>c", "exchangement", "q7Jx+/Zk2w==", "a=b", "${"]
)
def test_a_password_is_not(text: str) -> None:
    assert not is_placeholder(text)
