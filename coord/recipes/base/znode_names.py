"""Encodes arbitrary names, such as those of jobs and databases, as distinct, valid znode names. Sans-I/O."""

from __future__ import annotations

from hashlib import sha256
from typing import Final
from urllib.parse import quote

LENGTH_MAX: Final = 150


def znode_name(name: str) -> str:
    """Encode any string, such as a URL, as a valid znode name. Different strings give different names.

    The string is percent-encoded. If the result is empty, ".", ".." or longer than 150 characters, the name
    is "#" and the string's SHA-256, which cannot be decoded. The encoding is the same in every version.
    """
    if not isinstance(name, str):
        raise TypeError(f"znode_name requires a string, got {name!r}: convert it first")
    readable = quote(name, safe=" :+,=@()", errors="surrogatepass")
    if readable in ("", ".", "..") or len(readable) > LENGTH_MAX:
        return f"#{sha256(name.encode(errors='surrogatepass')).hexdigest()}"  # other names never contain "#"
    return readable
