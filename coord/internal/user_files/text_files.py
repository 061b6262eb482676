"""Recognizes common mistakes in configuration files and scripts: a wrong encoding, compression, and unfilled
placeholders. It accepts the byte order mark that Windows editors add.
"""

from __future__ import annotations

import codecs
import re
from typing import Final

_SURROGATE: Final = re.compile("[\udc80-\udcff]")
_MAGIC_NUMBERS: Final = {
    "gzip": b"\x1f\x8b",
    "xz": b"\xfd7z",
    "zstd": b"\x28\xb5\x2f",
    "bzip2": b"BZh",
    "zip": b"PK\x03",
}
NOT_UTF_8: Final = "this is not UTF-8 text"
SAVE_AS_UTF_8: Final = "this is UTF-16 text; save the file as UTF-8"

_PLACEHOLDER: Final = re.compile(
    r"""(?:[\w.-]+\s*[=:]\s*)? (?P<quote>["']?)
        (?: \$\(.*\) | \$?\{.*\} | <.*> | %\w+% | (?i:change[ _-]?me.*)
          | \$(?: [A-Z][A-Z\d_]* | \w*(?i:auth|pass|pw|secret|token)\w* ) )
        (?P=quote)""",
    re.VERBOSE,
)
"""Matches template placeholders, but not ``$ecret``: a real password may begin with a dollar sign."""


def has_invalid_utf_8(text: str) -> bool:
    """Whether text from `decode_text` contains bytes that were not valid UTF-8."""
    return _SURROGATE.search(text) is not None


def decode_text(data: bytes, name: str) -> str:
    """Return the text of the file `name`, without a byte order mark. Bytes that are not UTF-8 are kept as
    surrogates. Raises `ValueError` for a NUL byte, which reveals UTF-16 even in a part of the file."""
    if b"\0" in data:
        raise ValueError(
            f"{name}: expected UTF-8 text, got NUL bytes, as in the UTF-16 that PowerShell's > and >> write; "
            "save the file as UTF-8 without them"
        )
    return data.decode("utf-8", "surrogateescape").lstrip("\ufeff")


def compression_format(head: bytes) -> str:
    """Return the compression format of a file, given its first three bytes, or "" if it is not compressed."""
    return next((name for name, magic in _MAGIC_NUMBERS.items() if head.startswith(magic)), "")


def is_utf_16(head: bytes) -> bool:
    """Whether a file is UTF-16, given its first three bytes. The byte order mark may be missing.

    This only chooses the message about a file that may be binary. Read a text file with `decode_text`.
    """
    if head.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return True
    return [byte == 0 for byte in head[:3]] in ([False, True, False], [True, False, True])


def is_placeholder(text: str) -> bool:
    """Whether a secret is still a template's placeholder, such as ``${PASSWORD}`` or ``changeme``."""
    return bool(_PLACEHOLDER.fullmatch(text.strip()))
