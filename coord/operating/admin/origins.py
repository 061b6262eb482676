"""Origin checks that keep other web sites from using the HTTP ports through an operator's browser. Sans-I/O.

A page cannot read responses from another origin. However, its own domain may resolve to this host (DNS
rebinding), and it can send requests that change something (CSRF). Browsers must therefore use an IP address
or one of this host's names. Other programs may use any name, unless the port is on loopback.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any, Final

from coord.internal.addresses import is_ip_address

_BROWSER_HEADERS: Final = ("accept-language", "origin", "referer", "sec-fetch-site")
_PROXY_HEADERS: Final = (b"forwarded", b"x-forwarded-for", b"x-real-ip")


def why_refused(headers: Mapping[str, str], *, only_local: bool, names: Collection[str] = ()) -> str:
    """Return why a request is refused, or "". The names in `headers` are in lower case. `only_local` says
    that the port listens only on a loopback address. `names` are this host's names."""
    host = headers.get("host", "")
    if only_local and host and not _is_address_or_localhost(host):
        return f"this port is local: use localhost or an IP address in the URL, not {host}"
    if _is_browser(headers) and not _is_address_or_localhost(host) and not _is_own_name(host, names):
        return f"browsers must use an IP address or a host name from this server's server.N line, not {host}"
    return ""


def why_changes_are_refused(headers: Mapping[str, str]) -> str:
    """Return why a request may not run a command that changes something, or "" if it may."""
    host = headers.get("host", "")
    origin = headers.get("origin")
    is_cross_site = headers.get("sec-fetch-site", "none") not in ("none", "same-origin")
    if is_cross_site or (origin is not None and origin.partition("://")[2] != host):
        return "cross-origin requests may not make changes"
    return ""


def client_address_of(scope: Mapping[str, Any]) -> str:
    """Return the client's IP address from an ASGI scope, or "" if a proxy has forwarded the request."""
    client = scope.get("client")
    is_forwarded = any(name.lower() in _PROXY_HEADERS for name, _ in scope["headers"])
    return "" if client is None or is_forwarded else str(client[0])


def _is_browser(headers: Mapping[str, str]) -> bool:
    agent = headers.get("user-agent", "").lower()
    return agent.startswith("mozilla/") or any(name in headers for name in _BROWSER_HEADERS)


def _is_own_name(host: str, names: Collection[str]) -> bool:
    """Return whether a Host header has one of `names`, or a name without a dot, which nobody can register."""
    name = _name_in(host)
    return bool(name) and ("." not in name or name in {known.lower() for known in names})


def _name_in(host: str) -> str:
    return re.sub(r":\d*$", "", host).strip("[]").lower()


def _is_address_or_localhost(host: str) -> bool:
    """Return whether a Host header has an IP address or localhost. An attacker cannot rebind those."""
    name = _name_in(host)
    return name == "localhost" or name.endswith(".localhost") or is_ip_address(name)
