"""Finds the connection string for a plugin, in its framework's configuration or in the environment."""

from __future__ import annotations

import os

from coord import ConfigError
from coord.client.connection.hosts import Hosts, connect_string


def configured_server(given: Hosts | None, setting: str) -> str:
    """Return `given` or `COORD_SERVER`. If both are missing, raise a `ConfigError` that names `setting`."""
    server = given or os.environ.get("COORD_SERVER")
    if not server:
        raise ConfigError(
            f"no coord server is configured: set {setting}, or the environment variable COORD_SERVER"
        )
    return connect_string(server)
