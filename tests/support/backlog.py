"""Lets a check read a machine's digest without emptying the tree's backlog.

A check that empties the backlog after every step would hide all faults that need a full one.
"""

from __future__ import annotations

from copy import copy

from coord.state.machine import Machine


def with_own_backlog(machine: Machine) -> Machine:
    """Return a copy for reading the digest or a snapshot. It shares the znodes, so do not apply entries."""
    duplicate = copy(machine)
    duplicate.tree = copy(machine.tree)
    duplicate.tree._unhashed = machine.tree._unhashed.copy()
    return duplicate
