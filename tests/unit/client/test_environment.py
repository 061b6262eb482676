"""The environment variables with credentials, the default ACL and TLS settings."""

from __future__ import annotations

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from coord import CREATOR_ACL, ConfigError
from coord.client.environment import (
    ACCESS_VARIABLES,
    join_credentials,
    options_from_environment,
    split_credentials,
)
from coord.wire.acl_text import acl_text, parse_acl


@pytest.fixture
def environment(monkeypatch):
    for variable in ACCESS_VARIABLES:
        monkeypatch.delenv(variable, raising=False)
    return monkeypatch.setenv


@pytest.mark.slow
@given(st.lists(st.tuples(*[st.text(' \n\0"\\:aé\u2028\udc80')] * 2)))
def test_any_credentials_survive_the_variable(credentials):
    text = join_credentials(credentials)
    assert split_credentials(text) == [f"{scheme}:{secret}" for scheme, secret in credentials]
    assert b"\0" not in text.encode()


@given(st.text(' \t"\\:ab'))
def test_a_value_without_quoted_words_is_split_at_white_space(text):
    """Released versions split every value like this."""
    if any(word.startswith('"') for word in text.split()):
        with suppress(ValueError):
            assert all(isinstance(word, str) for word in split_credentials(text))
    else:
        assert split_credentials(text) == text.split()


@pytest.mark.parametrize("text", ["auth::cdrwa,world:anyone:r", r"x509:CN=a\,b,O=Example:rw,digest:a:b=:cd"])
def test_an_acl_survives_the_variable(text):
    assert parse_acl(acl_text(parse_acl(text))) == parse_acl(text)


def test_the_variables_become_options_of_connect(environment):
    assert options_from_environment() == {"auth": (), "default_acl": None, "tls": None}
    environment("COORD_AUTH", 'sasl:ann:a:b "digest:ann:two words"')
    environment("COORD_ACL", "auth::cdrwa")
    environment("COORD_TLS", "True")
    options = options_from_environment()
    assert options["auth"] == (("sasl", "ann:a:b"), ("digest", "ann:two words"))
    assert options["default_acl"] == [*CREATOR_ACL]
    assert options["tls"] is not None


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        *(("COORD_AUTH", "hunter2"), ("COORD_AUTH", '"digest:ann:hunter2')),
        *(("COORD_ACL", ""), ("COORD_ACL", "auth"), ("COORD_TLS", "maybe"), ("COORD_TLS_CA", "")),
    ],
)
def test_an_unusable_value_is_refused(environment, variable, value):
    environment(variable, value)
    with pytest.raises(ConfigError, match=f"^{variable}") as raised:
        options_from_environment()
    assert "hunter2" not in str(raised.value)
