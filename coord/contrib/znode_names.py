"""Names of znodes for things that have names of their own, such as entries, jobs and databases.

docs/design/recipes.md ("Celery beat") describes them. Two things never share a name. Sans-I/O.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final
from urllib.parse import quote

LENGTH_MAX: Final = 150


def znode_name(name: str) -> str:
    """The name of the znode for what is called `name`: readable where that is possible."""
    readable = quote(name, safe=" :+,=@()", errors="surrogatepass")
    if readable in ("", ".", "..") or len(readable) > LENGTH_MAX:
        return f"#{sha256(name.encode(errors='surrogatepass')).hexdigest()}"  # "#" is quoted in all others
    return readable
