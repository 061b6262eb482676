"""Which server a plugin connects to, if its framework's configuration leaves that out."""

from __future__ import annotations

import os

from coord import ConfigError


def configured_server(given: str | None, setting: str) -> str:
    """Return the connect string that is `given`, else that of the environment. `setting` says in errors where
    to give it."""
    server = given or os.environ.get("COORD_SERVER")
    if not server:
        raise ConfigError(
            f"no coord server is configured: set {setting}, or the environment variable COORD_SERVER"
        )
    return server
