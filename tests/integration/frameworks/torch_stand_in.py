"""Loads the torchrun plugin with empty base classes, because PyTorch is too large to be installed for these
tests. `make systems` runs the plugin with the real PyTorch."""

from __future__ import annotations

import runpy
import sys
from types import SimpleNamespace


def handler_without_state(store, _backend, _params):
    return SimpleNamespace(store=store, shutdown=lambda: True)


def load_torchrun(monkeypatch, create_handler=handler_without_state):
    torch = SimpleNamespace(
        **dict.fromkeys(("Store", "RendezvousBackend", "RendezvousHandler", "RendezvousParameters"), object),
        **dict.fromkeys(("DistStoreError", "RendezvousConnectionError"), TimeoutError),
        create_handler=create_handler,
    )
    for name in ("", ".elastic.rendezvous", ".elastic.rendezvous.dynamic_rendezvous"):
        monkeypatch.setitem(sys.modules, f"torch.distributed{name}", torch)
    return SimpleNamespace(**runpy.run_module("coord.contrib.torchrun"))
