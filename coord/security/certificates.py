"""Reads X.509 certificates and revocation lists, whose details the `ssl` module does not expose.

The module has a minimal DER parser, formats subjects as Java does, and matches host names by ZooKeeper's
rules. All functions are pure. The parsers raise `ValueError` for invalid input, and the size of the input
bounds their running time.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from datetime import datetime
from enum import Enum
from ipaddress import ip_address
from typing import Any, Final, NamedTuple

SEQUENCE: Final = 0x30
_VERSION: Final = 0xA0
_INTEGER: Final = 0x02
_EXTENSIONS: Final = 0xA3
_KEY_USAGES: Final = bytes.fromhex("551d25")  # the object identifier of the extended key usage extension
_ANY_USAGE: Final = bytes.fromhex("551d2500")
_UTC_TIME: Final = 0x17
_TIMES: Final = (_UTC_TIME, 0x18)


class Element(NamedTuple):
    tag: int
    content: bytes
    encoded: bytes
    """The whole element, including its tag and length."""


def der_elements(data: bytes) -> Iterator[Element]:
    start = 0
    while start < len(data):
        if data[start] & 0x1F == 0x1F or start + 1 == len(data):
            raise ValueError("not DER: a tag of several bytes, or no length")
        begin = start + 2
        length = data[start + 1]
        if length >= 0x80:
            count = length & 0x7F
            if not 1 <= count <= 4:
                raise ValueError("not DER: a length that is unknown or too large")
            begin += count
            length = int.from_bytes(data[begin - count : begin], "big")
        end = begin + length
        if end > len(data):
            raise ValueError("not DER: an element is truncated")
        yield Element(data[start], data[begin:end], data[start:end])
        start = end


def der_sequence(data: bytes) -> list[Element]:
    """Return the elements of the SEQUENCE that `data` begins with."""
    first = next(der_elements(data), None)
    if first is None or first.tag != SEQUENCE:
        raise ValueError("not a SEQUENCE")
    return list(der_elements(first.content))


def is_certificate(data: bytes) -> bool:
    try:
        _signed_fields(data)
    except ValueError:
        return False
    return True


def subject_in(certificate: bytes) -> bytes:
    """Return the DER content of the subject: one SET for each relative distinguished name (RDN)."""
    return _signed_fields(certificate)[4].content


def issuer_in(certificate: bytes) -> bytes:
    """Return the DER content of the issuer, which is the subject of the next certificate in the chain."""
    return _signed_fields(certificate)[2].content


def validity_of(certificate: bytes) -> tuple[datetime, datetime]:
    """Return the start and the end of the certificate's validity period."""
    validity = list(der_elements(_signed_fields(certificate)[3].content))
    if len(validity) != 2:
        raise ValueError("the validity must consist of two timestamps")
    return _parse_time(validity[0]), _parse_time(validity[1])


class Purpose(Enum):
    """The extended key usages of TLS. The values are their object identifiers in DER."""

    SERVER = bytes.fromhex("2b06010505070301")
    CLIENT = bytes.fromhex("2b06010505070302")


def allows_purpose(certificate: bytes, purpose: Purpose) -> bool:
    """Return whether the certificate's extended key usage allows the purpose. A certificate without that
    extension allows every purpose."""
    extensions = next(
        (element for element in _signed_fields(certificate) if element.tag == _EXTENSIONS), None
    )
    for extension in der_sequence(extensions.content) if extensions else ():
        name, *_, value = der_elements(extension.content)
        if name.content == _KEY_USAGES:
            return any(
                element.content in (purpose.value, _ANY_USAGE) for element in der_sequence(value.content)
            )
    return True


class RevocationList(NamedTuple):
    issuer: bytes
    """The content of the CA's distinguished name."""
    this_update: datetime
    next_update: datetime | None
    """After this time, OpenSSL rejects all certificates of the CA. None if the list has no such date."""
    revokes: bool
    """Whether the list contains any certificate."""


def parse_revocation_list(data: bytes) -> RevocationList:
    """Parse a certificate revocation list (CRL) in DER."""
    parts = der_sequence(data)
    fields = der_sequence(parts[0].encoded) if parts else []
    if fields and fields[0].tag == _INTEGER:  # its version
        del fields[0]
    if len(fields) < 3 or fields[1].tag != SEQUENCE:
        raise ValueError("not a certificate revocation list")
    _, issuer, begins, *more = fields
    ends = _parse_time(more[0]) if more and more[0].tag in _TIMES else None
    revokes = any(element.tag == SEQUENCE and element.content for element in more)
    return RevocationList(issuer.content, _parse_time(begins), ends, revokes)


def _parse_time(element: Element) -> datetime:
    text = element.content.decode("ascii").upper()
    if element.tag == _UTC_TIME:  # The year has two digits, and is between 1950 and 2049.
        text = ("19" if text >= "50" else "20") + text
    if not re.fullmatch(r"\d{12,14}Z", text):
        raise ValueError(f"expected a time of the form YYYYMMDDHHMMSSZ, got {text!r}")
    # `strptime` takes locks and imports a module, so a fork during that call could hang the child.
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}")


def _signed_fields(certificate: bytes) -> list[Element]:
    """Return the fields of tbsCertificate: serial number, algorithm, issuer, validity, subject, etc."""
    parts = der_sequence(certificate)
    if len(parts) != 3:
        raise ValueError("a certificate must have three parts")
    fields = der_sequence(parts[0].encoded)
    if fields and fields[0].tag == _VERSION:
        del fields[0]
    if len(fields) < 6 or any(fields[index].tag != SEQUENCE for index in (1, 2, 3, 4, 5)):
        raise ValueError("not a certificate")
    return fields


# -- distinguished names -------------------------------------------------------------------------------

_SHORT_NAMES: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
_STRINGS: Final = (0x0C, 0x13, 0x14, 0x16, 0x1B, 0x1E)
"""UTF8String, PrintableString, T61String, IA5String, GeneralString, BMPString. Java decodes all of them as
UTF-8."""
_OBJECT_IDENTIFIER: Final = 0x06
_ARC_BITS_MAX: Final = 128  # The largest numbers in real object identifiers are UUIDs.

_ESCAPED: Final = re.compile(r'[,=+<>#;"\\]')
_EDGE_WHITESPACE: Final = re.compile(r"\A[ \r]+|(?<![ \r])[ \r]+\Z")
_WHITESPACE: Final = re.compile(r"[ \r]")
_BACKSLASH: Final = r"\\\g<0>"


def subject_of(certificate: bytes) -> str:
    """Return a DER certificate's subject as a string, such as "CN=ann,O=Example": its id in `x509` ACLs."""
    return format_distinguished_name(subject_in(certificate))


def format_distinguished_name(content: bytes) -> str:
    """Format a distinguished name, given the content of its SEQUENCE.

    ZooKeeper compares these strings character by character, so they must be exactly those of Java's
    `X500Principal.getName()`. It differs from other implementations of RFC 2253 in what it escapes, and in
    which attributes have short names.
    """
    parts = list(der_elements(content))
    return ",".join("+".join(map(_format_attribute, der_elements(part.content))) for part in reversed(parts))


def _format_attribute(pair: Element) -> str:
    attribute, value = der_elements(pair.content)
    if attribute.tag != _OBJECT_IDENTIFIER:
        raise ValueError("an attribute of a distinguished name has no type")
    identifier = _dotted(attribute.content)
    name = _SHORT_NAMES.get(identifier)
    if name is None or value.tag not in _STRINGS:
        return f"{name or identifier}=#{value.encoded.hex()}"
    text = _ESCAPED.sub(_BACKSLASH, value.content.decode("utf-8", "replace")).replace("\0", r"\00")
    return f"{name}={_EDGE_WHITESPACE.sub(lambda edge: _WHITESPACE.sub(_BACKSLASH, edge[0]), text)}"


def _dotted(identifier: bytes) -> str:
    """Format the content of an OBJECT IDENTIFIER, for example as ``2.5.4.3``."""
    numbers, number = [], 0
    for byte in identifier:
        number = number << 7 | byte & 0x7F
        if number >> _ARC_BITS_MAX:
            raise ValueError("an object identifier has too large a number")
        if byte < 0x80:
            numbers.append(number)
            number = 0
    if not numbers or identifier[-1] >= 0x80:
        raise ValueError("an object identifier is truncated")
    first = min(numbers[0] // 40, 2)
    return ".".join(map(str, (first, numbers[0] - 40 * first, *numbers[1:])))


# -- host names ----------------------------------------------------------------------------------------


def name_to_check(host: str) -> str:
    """Remove the trailing dot and the IPv6 zone that a configured host name may have."""
    return host.partition("%")[0].removesuffix(".")


def matches_host(certificate: Mapping[str, Any], address: str, names: Collection[str] = ()) -> bool:
    """Return whether `certificate`, as `ssl` returns it, is for the IP `address` or one of the `names`.

    OpenSSL checks host names only on the connecting side, so the accepting side uses this function to check a
    member's or a client's certificate. The caller resolves the names. The common name counts only if the
    certificate lists neither addresses nor host names.
    """
    listed: list[tuple[str, str]] = list(certificate.get("subjectAltName", ()))
    addresses = [value for kind, value in listed if kind == "IP Address"]
    patterns = [value for kind, value in listed if kind == "DNS"]
    if not addresses and not patterns:
        subject = [pair for part in certificate.get("subject", ()) for pair in part]
        patterns = [value for kind, value in subject if kind == "commonName"][-1:]
        names = [address, *names]
    return any(_same_address(listed_address, address) for listed_address in addresses) or any(
        _matches(pattern, name) for pattern in patterns for name in names
    )


def _same_address(listed: str, address: str) -> bool:
    try:
        return ip_address(listed.strip()) == ip_address(address.partition("%")[0])
    except ValueError:
        return False


def _matches(pattern: str, name: str) -> bool:
    """Match a name against a pattern such as ``*.example.com``. The star matches any characters but dots."""
    before, star, after = pattern.lower().partition("*")
    expected = re.escape(before) + ("[^.]*" if star else "") + re.escape(after)
    return re.fullmatch(expected, name.lower().removesuffix(".")) is not None
