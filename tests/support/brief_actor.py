"""Runs the adapters of the conformance suite in a plain trio test."""

from __future__ import annotations

from types import SimpleNamespace

import trio


class BriefActor:
    """An actor whose bodies return at once."""

    def __init__(self):
        self.states = []
        self.has_entered = trio.Event()

    def record(self, _handle):
        self.has_entered.set()
        return SimpleNamespace(release=SimpleNamespace(wait=trio.lowlevel.checkpoint))
