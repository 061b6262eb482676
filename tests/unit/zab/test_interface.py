"""`Peer` is the only way into Zab, and its interface stays narrow."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

import coord
from coord.zab.configuration import Majority
from coord.zab.interfaces import Epochs, PeerPolicy
from coord.zab.peer import Peer

ATTRIBUTES = {"my_id", "role", "leader", "elected", "history", "configurations", "ready"}
QUERIES = {
    *("leading", "may_propose", "has_live_leader", "quorum", "is_voter", "epochs", "committed", "status"),
    "tag_of",
    *("all_committed", "disk_lags_commits", "needs_entry_for_admission", "needs_entry_for_reconfig"),
}
COMMANDS = {
    *("update_policy", "as_leader", "follow", "step_down", "transfer_leadership", "request_direct_link"),
    *("skip_epochs", "send", "take_writes"),
}
EVENTS = {
    *("tick", "report_disk_health", "receive_vote", "link_opened", "link_closed", "link_active", "receive"),
    *("outgoing_handshake_advanced", "incoming_handshake_advanced"),
    *("fetched", "persisted"),
}


def create_peer(policy: PeerPolicy | None = None) -> Peer:
    return Peer(1, Majority({1, 2, 3}), last_zxid=0, epochs=Epochs(0, 0), policy=policy)


def modules_outside_zab(pattern: str) -> list[str]:
    """Return the modules outside `coord.zab` whose source matches the pattern."""
    root = Path(coord.__file__).parent
    paths = [path for path in root.rglob("*.py") if path.parent != root / "zab"]
    return [str(path.relative_to(root)) for path in paths if re.search(pattern, path.read_text("utf-8"))]


def test_the_public_members_of_a_peer():
    public = {name for name in dir(create_peer()) if not name.startswith("_")}
    assert public == ATTRIBUTES | QUERIES | COMMANDS | EVENTS


@pytest.mark.slow
def test_only_zab_uses_the_core():
    assert not modules_outside_zab(r"zab\.core\b|zab import .*\bcore\b|\bPeerCore\b|\b_Core\b|peer\._core\b")


def test_only_zab_assigns_attributes_of_a_peer():
    assert not modules_outside_zab(r"peer\.[\w.]+ [-+|]?= ")


def test_a_policy_update_keeps_the_other_fields():
    first, second = PeerPolicy(is_known={2}.__contains__), PeerPolicy(new_epoch_tag=lambda: 7)
    peer = create_peer(first)
    peer.update_policy(second)
    assert peer._core.policy == PeerPolicy(is_known=first.is_known, new_epoch_tag=second.new_epoch_tag)
