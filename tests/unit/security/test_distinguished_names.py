"""Certificate subjects are formatted exactly as Java does it, and agree with `cryptography`."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import NameOID
from hypothesis import given, settings
from hypothesis import strategies as st

from coord.security.certificates import parse_revocation_list, subject_of, validity_of
from coord.state.acl import is_distinguished_name
from tests.support.extent import extent

KEY = ec.generate_private_key(ec.SECP256R1())
SHORT = {
    "CN": NameOID.COMMON_NAME,
    "OU": NameOID.ORGANIZATIONAL_UNIT_NAME,
    "O": NameOID.ORGANIZATION_NAME,
    "L": NameOID.LOCALITY_NAME,
    "ST": NameOID.STATE_OR_PROVINCE_NAME,
    "C": NameOID.COUNTRY_NAME,
    "STREET": NameOID.STREET_ADDRESS,
    "DC": NameOID.DOMAIN_COMPONENT,
    "UID": NameOID.USER_ID,
}


def certificate_of(*parts: list[x509.NameAttribute], until: int = 2030) -> bytes:
    """`parts` in the order of the certificate; those in one list are one part of the name."""
    name = x509.Name(map(x509.RelativeDistinguishedName, parts))
    builder = x509.CertificateBuilder().subject_name(name).issuer_name(name).serial_number(1)
    builder = builder.public_key(KEY.public_key()).not_valid_before(datetime(1999, 1, 1, tzinfo=UTC))
    builder = builder.not_valid_after(datetime(until, 2, 3, 4, 5, 6, tzinfo=UTC))
    return builder.sign(KEY, hashes.SHA256()).public_bytes(Encoding.DER)


def attribute(name: str, value: str) -> list[x509.NameAttribute]:
    return [x509.NameAttribute(SHORT[name], value)]


@pytest.mark.parametrize(
    ("parts", "written"),
    [
        ([attribute("O", "Org"), attribute("CN", "multi") + attribute("UID", "z")], "CN=multi+UID=z,O=Org"),
        ([attribute("STREET", "S 1")], "STREET=S 1"),
        ([attribute("DC", "org"), attribute("DC", "dc1"), attribute("UID", "u1")], "UID=u1,DC=dc1,DC=org"),
        ([attribute("C", "DE"), attribute("ST", "By"), attribute("L", "M")], "L=M,ST=By,C=DE"),
        ([attribute("O", 'Ac, "me" + Co')], r"O=Ac\, \"me\" \+ Co"),
        ([attribute("CN", "Zoë <a>=#b")], r"CN=Zoë \<a\>\=\#b"),
        ([attribute("OU", " lead;x ")], r"OU=\ lead\;x\ "),
        ([attribute("OU", "a\\b")], r"OU=a\\b"),
        ([attribute("OU", "  ")], r"OU=\ \ "),
        (
            [[x509.NameAttribute(NameOID.EMAIL_ADDRESS, "a@b.c")]],
            "1.2.840.113549.1.9.1=#1605" + b"a@b.c".hex(),
        ),
        ([[x509.NameAttribute(NameOID.TITLE, "Dr")]], "2.5.4.12=#0c024472"),
        ([], ""),
    ],
)
def test_as_java_writes_it(parts: list[list[x509.NameAttribute]], written: str) -> None:
    assert subject_of(certificate_of(*parts)) == written
    assert is_distinguished_name(written)


TEXTS = st.text(st.characters(exclude_categories=["Cs", "Cc"]), min_size=1, max_size=20)


@pytest.mark.slow
@settings(max_examples=extent(200), deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from(sorted(SHORT.keys() - {"C", "DC"})), TEXTS), min_size=1, max_size=4)
)
def test_others_read_the_same_name(parts: list[tuple[str, str]]) -> None:
    certificate = certificate_of(*(attribute(name, value) for name, value in parts))
    written = subject_of(certificate)
    assert x509.Name.from_rfc4514_string(written) == x509.load_der_x509_certificate(certificate).subject
    assert is_distinguished_name(written)


WHOLE = certificate_of(attribute("O", "Org"), attribute("CN", "a") + attribute("UID", "b"))


@pytest.mark.slow
@settings(max_examples=extent(500), deadline=None)
@given(st.binary(max_size=60), st.integers(0, len(WHOLE)), st.integers(0, 8))
def test_garbage_is_a_value_error(garbage: bytes, place: int, length: int) -> None:
    for data in (garbage, b"0\0", WHOLE[:place], WHOLE[:place] + garbage[:length] + WHOLE[place + length :]):
        for read in (subject_of, validity_of, parse_revocation_list):
            try:
                read(data)
            except ValueError:
                pass


@pytest.mark.parametrize("year", [1999, 2049, 2050, 9999])
def test_the_expiry_date_is_read(year: int) -> None:
    certificate = certificate_of(attribute("CN", "a"), until=year)
    assert validity_of(certificate)[1] == datetime(year, 2, 3, 4, 5, 6, tzinfo=UTC)


ACCEPTED = [
    *("CN=a", "cn = a , o=b", "CN=a;O=b", 'CN="a, b"', "CN=", "", "1.2.3=#0c0161", "OID.1.2.3=x"),
    r"CN=a\2C",
]
REFUSED = [
    *("a", "CN", "=a", "XX=a", "CN=a,", ",CN=a", 'CN="a', "CN=a<b", r"CN=a\x", "CN=a\\", "CN=#0", "CN=#xy"),
]
LONG = ["CN=" + " " * 500_000 + "<", "CN=a," * 100_000, "CN=" + "\\ " * 300_000 + "\\"]


def test_ids_in_acls() -> None:
    """As Java's `X500Principal` accepts them, or does not."""
    assert [text for text in ACCEPTED if not is_distinguished_name(text)] == []
    assert [text for text in REFUSED if is_distinguished_name(text)] == []


@pytest.mark.parametrize("text", LONG, ids=["blanks", "parts", "escapes"])
def test_parsing_takes_linear_time(text: str) -> None:
    """Were it quadratic, this would take hours."""
    assert not is_distinguished_name(text)
