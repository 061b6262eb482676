"""Key stores are read in every format, and errors explain the problem without revealing secrets."""

from __future__ import annotations

import ssl
import sys
from contextlib import suppress
from pathlib import Path

import pytest
import trustme
from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    PrivateFormat,
    pkcs12,
)
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from coord.errors import ConfigError
from coord.security.certificates import subject_of
from coord.security.key_stores import as_pem, kind_of, trusted_certificates
from coord.security.tls_settings import Store, StoreKind, TlsSettings
from tests.support.certificates import pem
from tests.support.extent import extent
from tests.unit.security.key_files import PASSWORD, Issued, der_of, served_with, write


@pytest.fixture(scope="module")
def issued() -> Issued:
    return Issued(trustme.CA())


@pytest.fixture(scope="module")
def damaged(issued: Issued) -> dict[str, bytes]:
    """Good files, which the test damages."""
    return {"pkcs12": issued.pkcs12(PASSWORD), "jks": issued.jks(PASSWORD)}


# -- forms ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "form", [PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL], ids=["pkcs8", "traditional"]
)
@pytest.mark.parametrize("password", ["", PASSWORD])
@pytest.mark.parametrize("key_first", [True, False])
def test_every_form_of_pem_file_is_loaded(
    issued: Issued, tmp_path: Path, form: PrivateFormat, password: str, key_first: bool
) -> None:
    """A password beside a key that is not encrypted does no harm."""
    key = issued.key_pem(form, password)
    store = write(tmp_path / "a.pem", *([key, *issued.chain] if key_first else [*issued.chain, key]))
    served_with(store)


def test_pem_in_two_files(issued: Issued, tmp_path: Path) -> None:
    (tmp_path / "tls.key").write_bytes(issued.key_pem(password=PASSWORD))
    (tmp_path / "tls.crt").write_bytes(b"".join(issued.chain))
    settings = TlsSettings.from_files(cert=tmp_path / "tls.crt", key=tmp_path / "tls.key", password=PASSWORD)
    assert settings.key_store is not None
    served_with(settings.key_store)


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["a.p12", "a.PFX", "a.jks", "a.pem", "keystore"])
@pytest.mark.parametrize("form", ["pkcs12", "jks"])
def test_the_content_counts_more_than_the_name(issued: Issued, tmp_path: Path, name: str, form: str) -> None:
    store = write(tmp_path / name, getattr(issued, form)(PASSWORD))
    served_with(store)
    with as_pem(store) as files:
        text = files.key.read_text()
        assert "ENCRYPTED PRIVATE KEY" in text
        assert text.count("BEGIN CERTIFICATE") == 2, "its own, and that of its issuer"
        assert files.password not in repr(files)
    assert not files.key.exists()


def test_a_pkcs12_file_without_a_password(issued: Issued, tmp_path: Path) -> None:
    (tmp_path / "a.p12").write_bytes(issued.pkcs12(""))
    served_with(Store(tmp_path / "a.p12", StoreKind.PKCS12))


@pytest.mark.parametrize("form", ["{}", "{}\n", "\ufeff{}\r\n", "{}\n\n"])
def test_a_password_in_a_file(issued: Issued, tmp_path: Path, form: str) -> None:
    (tmp_path / "word").write_bytes(form.format(PASSWORD).encode())
    file = write(tmp_path / "a.p12", issued.pkcs12(PASSWORD)).file
    served_with(Store(file, StoreKind.PKCS12, "another", password_file=tmp_path / "word"))


@pytest.mark.parametrize(
    ("name", "kind"),
    [("a.pem", "PEM"), ("a.crt", "PEM"), ("A.P12", "PKCS12"), ("a.pfx", "PKCS12"), ("a.Jks", "JKS")],
)
def test_the_file_name_determines_the_kind_of_store(name: str, kind: str) -> None:
    assert kind_of(Path(name)).value == kind


def test_bcfks_is_refused_with_the_way_out() -> None:
    with pytest.raises(ConfigError, match=r"keytool -importkeystore .* -destkeystore server\.p12"):
        kind_of(Path("/etc/server.BCFKS"))


# -- trust ----------------------------------------------------------------------------------------------


def test_trusted_certificates_are_read_from_every_format(issued: Issued, tmp_path: Path) -> None:
    root = der_of(issued.root)
    renewed = der_of(trustme.CA(organization_name="another").cert_pem.bytes())
    both = write(tmp_path / "a.pem", b"about it\n", issued.root, ssl.DER_cert_to_PEM_cert(renewed).encode())
    assert trusted_certificates(both) == [root, renewed]
    assert trusted_certificates(write(tmp_path / "a.cer", root)) == [root]
    assert trusted_certificates(write(tmp_path / "a.jks", issued.jks(PASSWORD))) == [root]
    authorities = [x509.load_der_x509_certificate(root)]
    protection = BestAvailableEncryption(PASSWORD.encode())
    alone = pkcs12.serialize_key_and_certificates(None, None, None, authorities, protection)
    assert trusted_certificates(write(tmp_path / "a.p12", alone)) == [root]


@pytest.mark.slow
def test_the_chain_of_a_key_is_not_trusted(issued: Issued, tmp_path: Path) -> None:
    """Java gives each certificate of the chain its subject for a name."""
    root = x509.load_pem_x509_certificate(issued.root)
    chained = pkcs12.PKCS12Certificate(root, subject_of(der_of(issued.root)).encode())
    trusted = pkcs12.PKCS12Certificate(root, b"ca")
    for others, found in (([chained], False), ([chained, trusted], True)):
        store = write(tmp_path / "a.p12", issued.pkcs12(PASSWORD, others))
        if found:
            assert trusted_certificates(store) == [der_of(issued.root)]
        else:
            with pytest.raises(ConfigError, match="has no certificate to trust"):
                trusted_certificates(store)


# -- what is wrong ----------------------------------------------------------------------------------------


def test_an_invalid_store_is_reported_without_its_password(issued: Issued, tmp_path: Path) -> None:
    foreign = Issued(trustme.CA())
    own = issued.chain[0]
    cases = {
        "no private key": (own,),
        "has no certificate": (issued.key_pem(),),
        "does not match the first certificate": (issued.key_pem(), foreign.chain[0]),
        "password of its private key is wrong": (issued.key_pem(password="other"), own),
        "certificate 1 is damaged": (issued.key_pem(), own.replace(own[60:80], b"")),
        "a.pem:[0-9]+: a line break is missing before -----BEGIN": (issued.key_pem().rstrip() + own,),
        "not a PEM, PKCS12 or JKS file": (b"hello",),
        "this is UTF-16 text; save the file as UTF-8": (own.decode().encode("utf-16"),),
        "the password is wrong, or the file is damaged": (issued.pkcs12("other"),),
        "the password is wrong": (issued.jks("other"),),
        "the private key's password differs": (issued.jks(PASSWORD, key_password="other"),),
        "or the file is damaged": (issued.jks(PASSWORD)[:50],),
    }
    for fault, parts in cases.items():
        with pytest.raises(ConfigError, match=fault) as caught:
            served_with(write(tmp_path / "a.pem", *parts))
        assert str(tmp_path / "a.pem") in str(caught.value)
        assert PASSWORD not in str(caught.value)


def test_an_encrypted_key_without_a_password_asks_nobody(issued: Issued, tmp_path: Path) -> None:
    """OpenSSL would ask on the terminal."""
    for form in (PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL):
        file = write(tmp_path / "a.pem", issued.key_pem(form, PASSWORD), *issued.chain).file
        with pytest.raises(ConfigError, match="is encrypted, but no password was given"):
            served_with(pem(file))


def test_without_a_place_for_temporary_files(
    issued: Issued, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = write(tmp_path / "a.p12", issued.pkcs12(PASSWORD))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "none"))
    with pytest.raises(
        ConfigError, match=r"a\.p12: .* temporary file that is needed to load it: No such file"
    ):
        served_with(store)


@pytest.mark.slow
@settings(
    max_examples=extent(200), deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)
@given(st.sampled_from(["pkcs12", "jks"]), st.integers(0, 2000), st.binary(max_size=3), st.integers(0, 3))
def test_a_damaged_file_is_a_config_error(
    damaged: dict[str, bytes], tmp_path: Path, form: str, place: int, new: bytes, lost: int
) -> None:
    data = damaged[form]
    store = write(tmp_path / "a", data[:place] + new + data[place + lost :])
    for read in (trusted_certificates, served_with):
        with suppress(ConfigError):
            read(store)


def test_a_missing_file_is_reported(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"none\.pem: cannot be read: No such file"):
        served_with(pem(tmp_path / "none.pem"))
    with pytest.raises(ConfigError, match="requires its certificate"):
        TlsSettings.from_files(key="a.key")


@pytest.mark.parametrize("form", ["pkcs12", "jks"])
def test_a_missing_library_is_reported_with_its_extra(
    issued: Issued, tmp_path: Path, form: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = write(tmp_path / "a", getattr(issued, form)(PASSWORD))
    for library in ("cryptography.hazmat.primitives.serialization", "cryptography"):
        monkeypatch.setitem(sys.modules, library, None)
    with pytest.raises(ConfigError, match=r"pip install '\.\[tls\]'"):
        served_with(store)
    served_with(write(tmp_path / "a.pem", issued.key_pem(), *issued.chain))


def test_a_password_is_not_shown(tmp_path: Path) -> None:
    settings = TlsSettings.from_files(cert="a.p12", password=PASSWORD)
    assert PASSWORD not in repr(settings)
