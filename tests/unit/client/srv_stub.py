"""Replaces dnspython's lookups, for tests in virtual time."""

from __future__ import annotations

import dns.asyncresolver
import dns.name


def stub_srv_lookups(monkeypatch, resolve):
    """Let `resolve` answer each query, without the machine's search domains."""
    resolver = dns.asyncresolver.Resolver(configure=False)
    resolver.domain = dns.name.root
    resolver.resolve = resolve
    monkeypatch.setattr(dns.asyncresolver, "default_resolver", resolver)
