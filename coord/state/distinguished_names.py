"""Which texts are distinguished names, as ids of the scheme `x509` in ACLs have to be.

Synopsis::

    is_distinguished_name("CN=ann,O=Example")  # True
"""

from __future__ import annotations

import re
from typing import Final

_KEYWORDS: Final = (
    "CN|C|L|S|ST|O|OU|T|IP|STREET|DC|DNQUALIFIER|DNQ|SURNAME|GIVENNAME|INITIALS|GENERATION|EMAIL|EMAILADDRESS"
    "|UID|SERIALNUMBER"
)
_NUMBERS: Final = r"(?:OID\.)?(?:[01]\.[0-3]?\d|2\.\d+)(?>(?:\.\d+)*)"
_HEX: Final = r"#(?>(?:[0-9a-f]{2})+)"
_PLAIN: Final = r'(?>(?:[^,+<>;"\\]|\\(?:[0-9a-f]{2}|[,=\n+<>#;\\" ]))*)'
_QUOTED: Final = r'"(?>(?:[^"\\]|\\(?:[0-9a-f]{2}|[,=\n+<>#;\\"]))*)"[ \n]*+'
_BLANK: Final = r"[\0- ]*+"
_ASSERTION: Final = (
    rf"{_BLANK}(?:{_KEYWORDS}|{_NUMBERS}){_BLANK}=[ \n]*+(?:{_HEX}|{_QUOTED}|(?![#\"]){_PLAIN})"
)
_NAME: Final = rf"(?:{_ASSERTION}(?>(?:[,;+]{_ASSERTION})*))?"
"""The pattern never backtracks, so matching takes linear time. Repeated groups are atomic groups, because a
possessive repeat of a group matches wrongly before Python 3.11.5 (CPython issue 106052)."""


def is_distinguished_name(text: str) -> bool:
    """Whether Java accepts `text` as a distinguished name. ZooKeeper accepts ids of `x509` in ACLs if it
    does. (Values in hex may be any bytes here.)"""
    return re.fullmatch(_NAME, text, re.IGNORECASE | re.ASCII) is not None
