"""Applies a log in the Python under test, and prints a checksum of each result as JSON::

    python -m tests.robustness.same_state.replay [--restore] [--no-replies] LOG_FILE

This module needs only coord's own dependencies.
"""

from __future__ import annotations

import argparse
import json
import locale
import pickle
from collections.abc import Iterator
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path

from coord.state.feature_levels import OPTION_COUNTS
from coord.state.machine import Machine
from coord.wire.log_entry import Batch
from coord.wire.records import Id, Op, PathRequest, PathWatchRequest
from tests.unit.state.applier import Applier, Caller

ENTRIES_PER_SNAPSHOT = 997
READER = Caller(identities=(Id("ip", "127.0.0.1"),))

Result = tuple[str, object]
"""A description that says where a value comes from, and that value."""


def results_at(level: int, log: list[Batch], *, restore: bool, want_reply: bool) -> Iterator[Result]:
    """Apply the log at a feature level, with all options of that level enabled."""
    machine = Machine()
    options = b"\1" * OPTION_COUNTS[level]
    for batch in log:
        for zxid, session_id, _, op, identities, logged_body in batch.entries():
            body = options if op == Op.SET_OPTIONS else logged_body
            error, reply, changes = machine.apply(
                zxid, batch.time_ms, session_id, op, identities, body, want_reply
            )
            events = [(int(kind), path, acl.encoded) for kind, path, acl in changes]
            usage = sorted((path, quota.znodes, quota.size) for path, quota in machine.tree.quotas.items())
            state = (int(error), events, machine.fingerprint, machine.tree.data_bytes, usage)
            entry = f"zxid {zxid:#x} ({Op(op).name})"
            yield f"the state after {entry}", state
            if want_reply:
                yield f"the reply to {entry}", reply
            if restore and zxid % ENTRIES_PER_SNAPSHOT == 0:
                machine = Machine.restore(machine.snapshot())
    assert machine.feature_level == level
    chunks = list(machine.snapshot())
    yield "the last snapshot", chunks
    yield "the state from the last snapshot", Machine.restore(chunks).fingerprint
    yield "the result of reading all znodes", list(read_all(machine))


def read_all(machine: Machine) -> Iterator[int | bytes]:
    """Yield the error code or the reply of several reads of each znode."""
    applier = Applier(machine)
    for path in sorted(machine.tree.nodes):
        request = PathWatchRequest(path, False)
        for op, record in (Op.GET_DATA, request), (Op.GET_CHILDREN, request), (Op.GET_ACL, PathRequest(path)):
            result = applier.read_err(op, record, READER) or applier.read(op, record, READER)
            if op == Op.GET_CHILDREN and isinstance(result, bytes):
                result = bytes(sorted(result))  # Children have no particular order.
            yield result


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("log_file", type=Path)
    parser.add_argument("--restore", action="store_true", help="continue from a snapshot at intervals")
    parser.add_argument(
        "--no-replies", action="store_true", help="apply entries as for another member's client"
    )
    arguments = parser.parse_args()
    with suppress(locale.Error):  # The locale may not be installed.
        locale.setlocale(locale.LC_ALL, "")
    log = [Batch.decode(payload) for payload in pickle.loads(arguments.log_file.read_bytes())]
    checksums = {
        f"{description} at feature level {level}": blake2b(ascii(value).encode(), digest_size=8).hexdigest()
        for level in OPTION_COUNTS
        for description, value in results_at(
            level, log, restore=arguments.restore, want_reply=not arguments.no_replies
        )
    }
    print(json.dumps(checksums))


if __name__ == "__main__":
    main()
