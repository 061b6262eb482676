"""The readiness check: whether a load balancer or Kubernetes should send clients to this server. Sans-I/O."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from coord.operating.monitoring.server_view import ServerView


def why_not_ready(view: ServerView | None) -> str:
    """Return why the server is not ready, or "" if it is. `view` is None while no server is running."""
    if view is None:
        return "the server is loading its data or waiting for its disk"
    if view.is_draining:
        return "the server is shutting down"
    if view.disk_hung_seconds:
        return "the disk is not responding"
    if view.diverged_leader is not None:
        return f"this member's history has diverged from that of leader {view.diverged_leader}; see its log"
    if view.is_read_only:
        return "there is no quorum; only read-only clients are served"
    if view.is_serving:
        # A rolling restart must not stop the next member until this one can take its place in the quorum.
        return "this member has no vote yet" if view.awaits_vote else ""
    return "there is no leader" if view.leader is None else "this member is synchronizing with its leader"
