"""SASL with Kerberos needs an optional package."""

from __future__ import annotations

import sys

import pytest

from coord.errors import ConfigError
from coord.security.kerberos import KerberosAcceptor
from coord.security.sasl_settings import KerberosSettings
from tests.support.kerberos_realm import SERVER


def test_the_package_may_be_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "gssapi", None)
    with pytest.raises(ConfigError, match=r"pip install '\.\[kerberos\]'"):
        KerberosAcceptor(KerberosSettings(principal=SERVER))
