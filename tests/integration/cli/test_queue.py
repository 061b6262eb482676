"""`coord queue`: its report and its repairs, in both layouts."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from coord import blocking
from coord.wire.records import in_hex
from tests.integration.cli.results import Coord, Ran, Refused
from tests.support.waiting import wait_until

OWNER = f"{socket.gethostname()}:{os.getpid()}"
ENTRY = "entry-100-0000000099"


@dataclass(frozen=True)
class Subject:
    """A queue below the otherwise empty `root`, and the start of a command line for it."""

    zk: blocking.Client
    root: str
    queue: blocking.Queue
    lock_path: str
    arguments: dict[str, str]
    """The keyword arguments of `Queue`, as a worker process gets them."""
    line: str

    def add_dead_letter(self, data: bytes) -> None:
        self.queue.put(data, 0)
        with self.queue.take() as item:
            item.set_aside()

    def snapshot(self, ok: Coord) -> dict[str, Any]:
        return {path: self.zk.get(path) for path in ok(f"ls -R {self.root}").split()}


@pytest.fixture(params=["kazoo", "curator"])
def subject(request: pytest.FixtureRequest, server: str) -> Iterator[Subject]:
    root = f"/queue-{uuid4().hex}"
    path = f"{root}/q"
    with blocking.connect(server) as zk:
        if request.param == "kazoo":
            yield Subject(zk, root, blocking.Queue(zk, path), f"{path}/taken", {}, f"queue {path}")
        else:
            locks = f"{root}/locks"
            queue = blocking.Queue(zk, path, layout=blocking.CURATOR, lock_path=locks)
            line = f"queue {path} --layout curator --lock-path {locks}"
            yield Subject(zk, root, queue, locks, {"lock_path": locks}, line)


def report_of(subject: Subject, ok: Coord, options: str = "") -> dict[str, Any]:
    return json.loads(ok(f"{subject.line} --json {options}"))


def counts(report: dict[str, Any]) -> list[int | None]:
    return [report[name] for name in ("waiting", "held", "delayed", "dead")]


@pytest.mark.slow
def test_the_report_shows_every_kind_of_item_and_changes_nothing(subject: Subject, ok: Coord) -> None:
    subject.add_dead_letter(b"dead")
    held, waiting = subject.queue.put_all([b"held", b"waiting"], 5)
    delayed = subject.queue.put(b"delayed", 5, delay=3600)
    session = in_hex(subject.zk.session.id)
    with subject.queue.take():
        before = subject.snapshot(ok)
        report = report_of(subject, ok)
        lines = ok(subject.line).splitlines()
        assert subject.snapshot(ok) == before
    assert counts(report) == [1, 1, 1, 1]
    assert report["oldest_age_ms"] >= 0
    assert [(item["name"], item["state"], item["tries"], item["data"]) for item in report["items"]] == [
        (held, "held", 1, "held"),
        (waiting, "ready", 0, "waiting"),
        (delayed, "delayed", 0, "delayed"),
    ]
    assert [item["name"] for item in report["held_items"]] == [held]
    holder, *others = [item["holder"] for item in report["items"]]
    assert (holder["session"], holder["owner"]) == (session, OWNER)
    assert others == [None, None]
    (letter,) = report["dead_letters"]
    assert letter["data"] == "dead"
    assert "1 waiting, 1 held, 1 delayed, 1 dead letter; the oldest item is " in lines[0]
    assert lines[2].startswith(f"  {held}  tries 1  held for ")
    assert lines[2].endswith(f"  session {session}  owner {OWNER}  held")
    assert lines[-1].startswith(f"  {letter['name']}  dead for ")


@pytest.mark.slow
def test_a_held_item_is_shown_behind_the_first_items(subject: Subject, ok: Coord) -> None:
    subject.add_dead_letter(b"a")
    subject.add_dead_letter(b"b")
    name = subject.queue.put(b"slow", 9)
    with subject.queue.take():
        subject.queue.put_all([b"urgent"] * 300, 1)
        report = report_of(subject, ok, "--limit 1")
        assert counts(report) == [300, 1, 0, 2]
        assert [len(report[field]) for field in ("items", "held_items", "dead_letters")] == [1, 1, 1]
        assert f"other held items:\n  {name}  tries 1  held for " in ok(f"{subject.line} --limit 1")
        assert len(ok(f"{subject.line} --limit 0").splitlines()) == 1


@pytest.mark.slow
def test_data_stays_short_text(subject: Subject, ok: Coord) -> None:
    data = b"\x1b[2J\r\n\xff" + "\u009b\u202e".encode() + b"x" * 50_000
    subject.add_dead_letter(data)
    subject.queue.put(data)
    lines = ok(subject.line).removesuffix("\n").split("\n")
    assert len(lines) == 5
    assert all(line.isprintable() and len(line) < 160 for line in lines)
    assert "data_base64" in report_of(subject, ok)["items"][0]


@pytest.mark.slow
def test_dead_letters_are_put_back_or_removed(subject: Subject, ok: Coord, refused: Refused) -> None:
    for data in (b"a", b"b", b"c", b"d"):
        subject.add_dead_letter(data)
    first, second, *_ = [letter["name"] for letter in report_of(subject, ok)["dead_letters"]]
    assert report_of(subject, ok, f"--put-back {first}")["put_back"] == 1
    assert report_of(subject, ok, f"--remove {second}")["removed"] == second
    for option in ("--put-back", "--remove"):
        code, message = refused(f"{subject.line} {option} {first}")
        assert (code, f"has no dead letter {first}" in message) == (1, True)
    assert ok(f"{subject.line} --put-back-all").startswith("put 2 dead letters back")
    report = report_of(subject, ok)
    assert counts(report) == [3, 0, 0, 0]
    assert [item["data"] for item in report["items"]] == ["a", "c", "d"]


@pytest.mark.slow
def test_only_an_item_without_a_holder_is_removed(subject: Subject, ok: Coord, refused: Refused) -> None:
    held, waiting = subject.queue.put_all([b"a", b"b"])
    delayed = subject.queue.put(b"c", delay=3600)
    with subject.queue.take():
        code, message = refused(f"{subject.line} --remove {held}")
        assert (code, message.startswith(f"{OWNER} (session ")) == (1, True)
        ok(f"{subject.line} --remove {waiting}")
        ok(f"{subject.line} --remove {delayed}")
        assert "has no waiting item" in refused(f"{subject.line} --remove {waiting}")[1]
    assert ok(subject.line).endswith(": 0 waiting, 0 held, 0 delayed, 0 dead letters\n")


def test_a_refused_release_leaves_the_lock_unchanged(subject: Subject, refused: Refused) -> None:
    held, waiting = subject.queue.put_all([b"a", b"b"])
    with subject.queue.take():
        lock = subject.zk.get(f"{subject.lock_path}/{held}")
        assert refused(f"{subject.line} --release {held}")[0] == 2
        assert refused(f"{subject.line} --release {held} --force --session 0x1") == (
            1,
            f"session 0x1 does not hold {held}; `coord queue` shows the current holder",
        )
        assert refused(f"{subject.line} --release {waiting} --force")[1].startswith("nobody holds")
        assert subject.zk.get(f"{subject.lock_path}/{held}") == lock


def test_a_released_item_returns_to_the_queue(subject: Subject, ok: Coord, run: Callable[[str], Ran]) -> None:
    name = subject.queue.put(b"a")
    with pytest.raises(blocking.ItemLost), subject.queue.take():
        ran = run(f"{subject.line} --release {name} --force --json")
    assert ran.code == 0
    assert "can overlap with that of the next holder" in ran.err
    assert json.loads(ran.out)["holder"]["owner"] == OWNER
    assert counts(report_of(subject, ok)) == [1, 0, 0, 0]


@pytest.mark.sampled
@pytest.mark.parametrize("option", ["--put-back", "--remove", "--force --release"])
@pytest.mark.parametrize("name", ["''", "../x", f"{ENTRY}.1/x"])
def test_an_invalid_name_is_a_usage_error(subject: Subject, refused: Refused, option: str, name: str) -> None:
    subject.queue.put(b"a")
    code, message = refused(f"{subject.line} {option} {name}")
    assert (code, message.startswith("expected the name of")) == (2, True)


@pytest.mark.parametrize("option", ["", "--put-back-all", f"--remove {ENTRY}"])
def test_a_missing_queue_is_an_error(subject: Subject, refused: Refused, option: str) -> None:
    code, message = refused(f"{subject.line} {option}")
    assert (code, message.startswith("expected a queue at")) == (1, True)
    assert subject.zk.exists(subject.root) is None


def test_a_queue_with_only_delayed_items_exists(subject: Subject, ok: Coord) -> None:
    subject.queue.put(b"a", delay=3600)
    assert counts(report_of(subject, ok)) == [0, 0, 1, 0]


def test_the_wrong_layout_is_an_error(subject: Subject, refused: Refused) -> None:
    subject.queue.put(b"a")
    other = "kazoo" if subject.arguments else "curator"
    code, message = refused(f"queue {subject.queue.path} --layout {other}")
    assert (code, "--layout" in message) == (1, True)


@pytest.mark.slow
@pytest.mark.parametrize("subject", ["curator"], indirect=True)
def test_curators_layout_needs_the_right_lock_path(
    subject: Subject, ok: Coord, refused: Refused, run: Callable[[str], Ran]
) -> None:
    subject.add_dead_letter(b"a")
    name = subject.queue.put(b"b", 1)
    line = f"queue {subject.queue.path} --layout curator"
    with subject.queue.take():
        report = json.loads(ok(f"{line} --json"))
        assert counts(report) == [1, None, 0, None]
        assert [report["held_items"], report["dead_letters"], report["items"][0]["state"]] == [None] * 3
        assert "1 waiting or held, 0 delayed;" in ok(line)
        assert refused(f"{line} --remove {name}")[0] == 2
        assert refused(f"{line} --lock-path {subject.queue.path} --release {name} --force")[0] == 1
        swapped = f"queue {subject.lock_path} --layout curator --lock-path {subject.queue.path}"
        assert refused(f"{swapped} --release {name} --force")[0] == 2
        assert "check --lock-path" in refused(f"{line} --lock-path {subject.root}/typo --remove {name}")[1]
    assert "check the path" in run(f"queue {subject.root} --layout curator").err


@pytest.mark.parametrize(
    "options",
    ["--force", "--session 0x1", "--lock-path /a", f"--put-back-all --remove {ENTRY}", "--limit -1"],
)
def test_invalid_options_are_usage_errors(refused: Refused, options: str) -> None:
    assert refused(f"queue /missing {options}")[0] == 2


WORKER = """
import json, pathlib, sys, time
from coord.blocking import CURATOR, KAZOO, Queue, connect

server, path, arguments, role, directory = sys.argv[1:]
arguments = json.loads(arguments)
directory = pathlib.Path(directory)

def work(item):
    if role == "hung":
        time.sleep(3600)
    if item.data == b"failing" and not (directory / "fixed").exists():
        raise RuntimeError("the job has a bug")
    (directory / item.data.decode()).touch()

with connect(server, timeout=40) as zk:
    Queue(zk, path, layout=CURATOR if arguments else KAZOO, tries=3, **arguments).run(work)
"""


@pytest.mark.slow
def test_an_operator_finds_and_repairs_a_hung_worker_and_a_failing_job(
    subject: Subject, server: str, ok: Coord, run: Callable[[str], Ran], tmp_path: Path
) -> None:
    def start(role: str) -> subprocess.Popen[bytes]:
        arguments = [server, subject.queue.path, json.dumps(subject.arguments), role, str(tmp_path)]
        command = [sys.executable, "-c", WORKER, *arguments]
        worker = workers.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        workers.callback(worker.kill)
        return worker

    def wait_for_counts(*expected: int) -> None:
        wait_until(lambda: counts(report_of(subject, ok)) == list(expected), interval=0.2)

    with ExitStack() as workers:
        subject.queue.put(b"stuck")
        hung = start("hung")
        wait_for_counts(0, 1, 0, 0)
        subject.queue.put_all([b"failing", b"healthy"])
        start("healthy")
        wait_for_counts(0, 1, 0, 1)

        report = report_of(subject, ok)
        (item,) = report["held_items"]
        holder = item["holder"]
        (letter,) = report["dead_letters"]
        assert holder["owner"].endswith(f":{hung.pid}")
        assert letter["data"] == "failing"

        assert run(f"{subject.line} --release {item['name']} --force --session {holder['session']}").code == 0
        (tmp_path / "fixed").touch()
        ok(f"{subject.line} --put-back {letter['name']}")
        wait_for_counts(0, 0, 0, 0)
    assert {file.name for file in tmp_path.iterdir()} == {"fixed", "stuck", "failing", "healthy"}
