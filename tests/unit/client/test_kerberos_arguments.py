"""The errors of a login with Kerberos that need no KDC."""

import sys

import pytest

import coord


def test_a_missing_extra_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "gssapi", None)
    with pytest.raises(coord.ConfigError, match=r"pip install '\.\[kerberos\]'"):
        coord.connect("localhost", auth=[("kerberos", "zookeeper")])


@pytest.mark.parametrize("value", ["", "bob:secret"])
def test_the_value_must_name_the_servers(value):
    with pytest.raises(coord.BadArguments, match="servers' service or principal") as raised:
        coord.connect("localhost", auth=[("kerberos", value)])
    assert "secret" not in str(raised.value)
