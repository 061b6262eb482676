"""Small export files for tests of imports below restricted parents."""

from __future__ import annotations

import json

from coord.wire.digest_ids import digest_id

READ_ONLY = {"scheme": "world", "id": "anyone", "perms": "r"}
PRIVATE = {"scheme": "digest", "id": digest_id("ann", "secret"), "perms": "cdrwa"}


def export_with_one_child(entry: dict[str, str], *, is_valid: bool = True) -> str:
    """Return an export of a parent and its child, whose ACLs consist of `entry`. Unless `is_valid` is true,
    the server refuses the child's ACL, so an import stops after the parent."""
    child_entry = entry if is_valid else {**entry, "scheme": "unknown"}
    records = [
        {"export": "coord", "version": 1, "path": "/a"},
        {"path": "/a", "data": "", "acl": [entry]},
        {"path": "/a/child", "data": "", "acl": [child_entry]},
        {"end": True, "znodes": 2},
    ]
    return "".join(f"{json.dumps(record)}\n" for record in records)
