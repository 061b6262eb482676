"""The manual's programs for a migration and a shared token do their work once, however many replicas run."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from coord.blocking import Lock, connect
from tests.repository.docs.documents import ROOT, blocks
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.slow

EXPIRED_TOKEN = json.dumps({"access": "a1", "refresh": "r1", "expires": 0})

IN_EIGHT_THREADS = """from concurrent.futures import ThreadPoolExecutor
    with ThreadPoolExecutor(8) as pool:
        print("using", *set(pool.map(lambda _: access_token(), range(8))))"""


def example(page: str, name: str, hosts: str, replacements: dict[str, str]) -> str:
    text = (ROOT / "docs" / "howto" / page).read_text(encoding="utf-8")
    [program] = [block.text for block in blocks(text) if block.caption == name]
    for old, new in {"127.0.0.1:2181": hosts, **replacements}.items():
        assert old in program
        program = program.replace(old, new)
    return program


@contextmanager
def running(program: str, count: int) -> Iterator[list[subprocess.Popen[str]]]:
    with ExitStack() as stack:
        replicas = []
        for _ in range(count):
            command = [sys.executable, "-u", "-c", program]
            replica = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            stack.enter_context(replica)
            stack.callback(replica.kill)
            replicas.append(replica)
        yield replicas


def finish(replicas: list[subprocess.Popen[str]]) -> list[str]:
    """Let each replica continue from `input()`, and return the sorted lines of their output."""
    for replica in replicas:
        replica.stdin.write("\n")
        replica.stdin.flush()
    outputs = [replica.communicate(timeout=WAIT_SECONDS)[0] for replica in replicas]
    return sorted("".join(outputs).splitlines())


@pytest.mark.parametrize(
    ("migration", "lines"),
    [("input()", ["migrated", *10 * ["serving"]]), ("input(); sys.exit(1)", [])],
    ids=["succeeds", "fails"],
)
def test_replicas_serve_only_after_the_migration(coord_server, migration, lines):
    hosts = coord_server.connect_string
    program = "import sys\n" + example("timetable.md", "replica.py", hosts, {"time.sleep(1)": migration})
    with connect(hosts) as zk, running(program, 10) as replicas:
        lock = Lock(zk, "/once/migration/lock")
        wait_until(lambda: len(lock.contenders()) == 10, "one replica migrates, and nine wait")
        assert finish(replicas) == lines


def test_the_threads_of_all_replicas_refresh_the_token_once(coord_server):
    hosts = coord_server.connect_string
    replacements = {"# call your": "; input()  #", 'print("using", access_token())': IN_EIGHT_THREADS}
    program = example("locks.md", "shared_token.py", hosts, replacements)
    with connect(hosts) as zk:
        zk.create("/oauth/token", EXPIRED_TOKEN, make_parents=True)
        with running(program, 4) as replicas:
            lock = Lock(zk, "/oauth/lock")
            wait_until(lambda: len(lock.contenders()) == 4, "one thread of each replica contends")
            assert finish(replicas) == ["refreshing with r1", *4 * ["using a2"]]
        data, stat = zk.get("/oauth/token")
    assert json.loads(data)["refresh"] == "r2"
    assert stat.version == 1


def test_the_new_token_is_stored_although_the_session_has_expired(coord_server):
    hosts = coord_server.connect_string
    program = example("locks.md", "shared_token.py", hosts, {"# call your": "; input()  #"})
    with connect(hosts) as zk:
        zk.create("/oauth/token", EXPIRED_TOKEN, make_parents=True)
        with running(program, 1) as [replica]:
            assert replica.stdout.readline() == "refreshing with r1\n"
            [holder] = Lock(zk, "/oauth/lock").contenders()
            coord_server.expire_session(holder.session_id)
            finish([replica])
        data, _ = zk.get("/oauth/token")
    assert json.loads(data)["refresh"] == "r2"
