"""Lists what the recipes must not leave on a server: ephemeral znodes, empty containers and watches.

An implicit parent counts as a container.
"""

from __future__ import annotations

from coord.state.tree import is_ttl


def leftovers(replica, prefix="/"):
    """Describe each one whose path starts with `prefix`, which may be a tuple of alternatives."""
    tree = replica.machine.tree
    containers = [path for path, lifetime in tree.lifetimes.items() if not is_ttl(lifetime)]
    found = {
        "ephemeral znode": [path for paths in tree.ephemerals.values() for path in paths],
        "empty container": [path for path in containers if not tree.nodes[path].children],
        "watch": [path for paths in replica.watches.watchers.values() for path in paths],
    }
    return [f"{kind} {path}" for kind, paths in found.items() for path in paths if path.startswith(prefix)]
