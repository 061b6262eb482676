"""The output and the exit codes of `coord topics recover`."""

from __future__ import annotations

import json
from uuid import uuid4

from tests.unit.recipes.test_metadata_recovery import inventory, log


def test_a_skipped_topic_fails_the_command_but_not_the_other_topics(run, tmp_path):
    file, chroot = tmp_path / "1.json", f"--chroot /{uuid4().hex}"
    line = f"topics recover {file} --brokers 1,2 --lost 2 --json {chroot}"
    assert f"cannot read the inventory {file}" in run(line).err
    file.write_bytes(inventory(1, [log(), log(topic="gap", topic_id="B", partition=1)]))
    for flag in ("", "--execute"):
        ran = run(f"{line} {flag}")
        *_, summary = map(json.loads, ran.out.splitlines())
        assert (ran.code, summary) == (1, {"partitions": 1, "skipped": 1, "executed": bool(flag)})
        assert ("orders" in run(f"topics list {chroot}").out) == bool(flag)
