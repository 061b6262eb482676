"""Isolates the tests, and the processes that they start, from the user's environment variables."""

from __future__ import annotations

import re
from collections.abc import MutableMapping

REMOVED = re.compile(r"COORD_.*|ZOO.*|ZK_.*|.*JVMFLAGS|NO_COLOR|FORCE_COLOR|PYTHON_COLORS")
"""These configure the user's own clients, servers and terminal."""

KEPT = re.compile(r"COORD_TEST_.*|COORD_DOWNLOADS|ZOOKEEPER_CLASSPATH")
"""These configure the tests."""

LOOPBACK = ("127.0.0.1", "localhost", "::1")


def isolate(environment: MutableMapping[str, str]) -> None:
    for name in list(environment):
        if REMOVED.fullmatch(name) and not KEPT.fullmatch(name):
            del environment[name]
    _bypass_proxies(environment)


def _bypass_proxies(environment: MutableMapping[str, str]) -> None:
    """A proxy would look for the tests' servers on its own machine. Downloads still use it."""
    exempt = environment.get("no_proxy") or environment.get("NO_PROXY", "")
    hosts = dict.fromkeys([*LOOPBACK, *filter(None, exempt.split(","))])
    environment["no_proxy"] = "*" if exempt == "*" else ",".join(hosts)
