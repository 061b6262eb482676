"""A key store that Java's keytool has written can be read."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
import trustme

from coord.security.tls_settings import Store, StoreKind
from tests.support.tools import missing_program
from tests.unit.security.key_files import PASSWORD, Issued, served_with, write


@pytest.mark.java
@pytest.mark.needs(missing_program("keytool"))
def test_a_store_that_java_has_written(tmp_path: Path) -> None:
    issued = Issued(trustme.CA())
    packed, store = write(tmp_path / "a.p12", issued.pkcs12(PASSWORD)).file, tmp_path / "a.jks"
    command = ["keytool", "-importkeystore", "-srckeystore", str(packed), "-destkeystore", str(store)]
    passwords = ["-srcstorepass", PASSWORD, "-deststorepass", PASSWORD]
    subprocess.run([*command, *passwords, "-deststoretype", "JKS"], check=True, capture_output=True)
    assert store.read_bytes().startswith(b"\xfe\xed\xfe\xed")
    served_with(Store(store, StoreKind.JKS, PASSWORD))
