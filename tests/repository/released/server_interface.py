"""Lists what a running ensemble offers: metrics, HTTP routes, JSON fields, and the members' protocol.

It starts a leader, a follower and an observer with ``coord serve``, and uses them as an operator would. A
nested field of JSON is written as a path: ``coord --json locks: holders[].token``.
"""

from __future__ import annotations

import http.client
import json
import re
import shutil
import socket
import struct
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from shlex import split

import cbor2

from coord import blocking
from coord.operating.admin.commands import COMMANDS as ADMIN_COMMANDS
from coord.replica.members.replica_messages import _DECODE as MESSAGE_TAGS
from tests.repository.released.command_interface import flags, output_of, parser_of, source_strings
from tests.support.archives import unpack
from tests.support.waiting import WAIT_SECONDS, wait_until

HOST = "127.0.0.1"
PORTS_NEEDED = 12
FORMAT_1 = Path(__file__).parents[2] / "unit/storage/formats/format-1.tar.xz"

SETTINGS = """\
tickTime=2000
clientPortAddress=127.0.0.1
4lw.commands.whitelist=*
admin.enableServer=true
admin.serverAddress=127.0.0.1
reconfigEnabled=true
skipACL=yes
"""

JSON_COMMANDS = (
    *("create /app text", "create /app/child", "set -s /app text", "get -s /app", "get /binary"),
    *("ls -s /app", "ls -R /app", "stat /app", "getAcl -s /app", "setAcl -s /app world:anyone:cdrwa"),
    *("sync /app", "getEphemerals /", "getAllChildrenNumber /app", "whoami", "multi 'set -s /app again'"),
    *("setquota -n 9 /app", "setquota -N 9 /binary", "setquota -B 99 /binary", "setquota -b 99 /app"),
    *("listquota /app", "listquota /binary", "tree /app", "export /app", "export -o {directory}/export /app"),
    *("import {directory}/export /copy", "locks /lock", "leader /election", "brokers"),
    *("jobs /jobs", "jobs /jobs/finished", "top --once", "members", "config -s", "version"),
    *(
        "backup {directory}/backup",
        "bench --op get --op mixed --read-percent 50 -c 1 -p 20 -n 130 --keys 1 --warm-up 0",
    ),
    *("raise-tokens --above 1", "completion bash"),
    *("shell -c 'get -w /app; set /app changed; sync /app; printwatches; history'", "reconfig -s --remove 3"),
    "yield",
)
"""Each command finds what the earlier ones have written. The last two change the members' roles."""

INSPECT_COMMANDS = (
    *("inspect {directory}/backup", "inspect {directory}/truncated", "inspect --log {directory}/1"),
    "inspect {directory}/without-log",
    *("inspect {directory}/one/1/data", "inspect {directory}/one-killed/1/data"),
)
"""The last two read samples of the first disk format, which have a snapshot and a torn write."""

CONDITIONAL_METRICS = (
    "(?:certificate|crl)_expiration_timestamp_seconds|crl_lifetime_seconds|observer_master_id"
)
"""These need TLS, or an observer behind a follower. It is enough that the source has their names."""


def server_interface(directory: Path, ports: Sequence[int]) -> Iterator[str]:
    client_ports, admin_ports, peer_ports, election_ports = (ports[first::4] for first in range(4))
    members = "".join(
        f"server.{index + 1}={HOST}:{peer_ports[index]}:{election_ports[index]}:{role};"
        f"{HOST}:{client_ports[index]}\n"
        for index, role in enumerate(("participant", "participant", "observer"))
    )
    hosts = ",".join(f"{HOST}:{port}" for port in client_ports[:2])
    with ExitStack() as stack:
        for number, admin_port in enumerate(admin_ports, 1):
            data = directory / str(number)
            data.mkdir()
            (data / "myid").write_text(str(number))
            (data / "zoo.cfg").write_text(
                f"{SETTINGS}dataDir={data}\nadmin.serverPort={admin_port}\n{members}"
            )
            stack.enter_context(serving(data / "zoo.cfg"))
        for port in admin_ports:
            wait_until(lambda port=port: is_ready(port), f"the member with the admin port {port} is ready")
        yield from _member_protocol(election_ports[0])
        yield from _shell_commands(hosts)
        with _recipes_in_use(hosts):
            yield from _watch_output(hosts)
            for command in JSON_COMMANDS[:-2]:
                yield from _json_output(command, directory, "--server", hosts, "--json")
            for client_port, admin_port in zip(client_ports, admin_ports, strict=True):
                yield from _metrics(client_port, admin_port)
                yield from _admin_commands(admin_port)
            yield from _routes(admin_ports[0])
        for command in JSON_COMMANDS[-2:]:
            yield from _json_output(command, directory, "--server", hosts, "--json")
    yield from (f"metric {name}" for name in source_strings(CONDITIONAL_METRICS))
    (directory / "truncated").write_bytes((directory / "backup").read_bytes()[:-20])
    shutil.copytree(directory / "1", directory / "without-log", ignore=shutil.ignore_patterns("log", "snap*"))
    unpack(FORMAT_1, directory)
    for command in INSPECT_COMMANDS:
        yield from _json_output(f"{command} --json", directory)


@contextmanager
def serving(config: Path, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run ``coord serve``. Its log goes to standard error. It also ends if this process is killed."""
    command = [sys.executable, "-m", "coord", "serve", "--until-input-ends", str(config), *options]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        try:
            yield process
        finally:
            process.stdin.close()
            try:
                process.wait(WAIT_SECONDS)
            finally:
                process.kill()


def four_letter_word(port: int, word: str) -> str:
    with (
        socket.create_connection((HOST, port), WAIT_SECONDS) as sock,
        sock.makefile(encoding="utf-8") as reply,
    ):
        sock.sendall(word.encode())
        return reply.read()


# -- JSON output ------------------------------------------------------------------------------------------


@contextmanager
def _recipes_in_use(hosts: str) -> Iterator[None]:
    """Give the commands something to show: a lock and an election with a waiter, a broker, and jobs."""
    with blocking.connect(hosts, timeout=40) as zk, blocking.connect(hosts, timeout=40) as worker:
        zk.create("/binary", b"\xff")
        for path in ("/lock", "/election"):
            for owner in "ab":
                name = f"{path}/{owner * 32}__lock__"  # as in kazoo
                zk.create(name, b"host", ephemeral=True, sequential=True, make_parents=True)
        timetable, block_ended = blocking.Timetable(worker, "/jobs"), threading.Event()
        timetable.add("finished", lambda _: None, every=1)
        timetable.add("running", lambda _: block_ended.wait(), every=1)
        broker = blocking.BrokerInfo(1, [("PLAINTEXT", "host", 9092)])
        with blocking.BrokerRegistry(zk).register(broker), running(worker, timetable):
            try:
                wait_until(
                    lambda: (
                        sum(bool(job.last if job.name == "finished" else job.run) for job in timetable.jobs())
                        == 2
                    ),
                    "one job has finished and the other is running",
                    interval=0.1,
                )
                yield
            finally:
                block_ended.set()


@contextmanager
def running(zk: blocking.Client, timetable: blocking.Timetable) -> Iterator[None]:
    """Run the timetable's jobs in a thread. Closing the client at the end of the block stops them."""
    with ThreadPoolExecutor(1) as pool:
        pool.submit(timetable.run)
        try:
            yield
        finally:
            zk.close()


def _json_output(command: str, directory: Path, *options: str) -> Iterator[str]:
    name, *arguments = split(command)
    output = output_of(*options, name, *(word.format(directory=directory) for word in arguments))
    yield from json_fields(name, output)


def json_fields(name: str, output: str) -> Iterator[str]:
    """Yield a line of the interface for each field in the output of the command `name`."""
    for line in output.splitlines():
        if not line.startswith("{"):
            print(f"coord {name}: {line}", file=sys.stderr)  # an error explains a missing field
            continue
        item = json.loads(line)
        kind = f" ({item['kind']})" if name == "inspect" and "kind" in item else ""
        yield from (f"coord --json {name}{kind}: {field}" for field in _fields(item))


def _watch_output(hosts: str) -> Iterator[str]:
    """Watch a job that runs every second, and so keeps changing its znodes."""
    yield from _json_output("watch --data --count 4 /jobs/finished", Path(), "--server", hosts, "--json")


def _fields(value: object, path: str = "") -> Iterator[str]:
    """Yield the path of each field. Keys that are data, such as znode paths and session ids, are skipped."""
    if isinstance(value, list):
        for item in value:
            yield from _fields(item, f"{path}[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            if re.fullmatch(r"[A-Za-z][\w.]*", key):
                field = f"{path}.{key}".removeprefix(".")
                yield field
                yield from _fields(item, field)


def _shell_commands(hosts: str) -> Iterator[str]:
    shell = ("--server", hosts, "shell", "-c")
    for command in re.findall(r"^  ([a-z]\w*)  ", output_of(*shell, "help"), re.MULTILINE):
        yield from flags(f"coord shell: {command}", parser_of(*shell, f"help {command}"))


# -- metrics and HTTP -------------------------------------------------------------------------------------


def _request(port: int, method: str, path: str, *, read: bool = True) -> tuple[int, str]:
    """Send the headers that the console's own page sends."""
    headers = {"Origin": f"http://{HOST}:{port}", "Content-Type": "application/json"}
    with closing(http.client.HTTPConnection(HOST, port, timeout=WAIT_SECONDS)) as connection:
        connection.request(method, path, None if method == "GET" else "{}", headers)
        with connection.getresponse() as response:
            return response.status, response.read().decode() if read else ""


def is_ready(admin_port: int) -> bool:
    try:
        return _request(admin_port, "GET", "/ready")[0] == 200
    except ConnectionError:
        return False


def _metrics(client_port: int, admin_port: int) -> Iterator[str]:
    yield from (f"mntr {line.split()[0]}" for line in four_letter_word(client_port, "mntr").splitlines())
    text = _request(admin_port, "GET", "/metrics")[1]
    yield from (
        f"Prometheus {name} is a {kind}"
        for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", text, re.MULTILINE)
    )
    for name, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.MULTILINE):
        yield from (f"Prometheus {name} has the label {label}" for label in re.findall(r'(\w+)="', labels))


def _admin_commands(port: int) -> Iterator[str]:
    for name in (*ADMIN_COMMANDS, "snapshot", "snap"):
        answer = json.loads(_request(port, "GET", f"/commands/{name}")[1])
        if not str(answer["error"]).startswith("Unknown command"):  # ZooKeeper's wording
            yield f"HTTP GET /commands/{name}"
            if answer["command"] != "monitor":  # it has the metrics of mntr
                yield from (f"HTTP /commands/{answer['command']}: {field}" for field in _fields(answer))


def _routes(port: int) -> Iterator[str]:
    """Try every path in the source that looks like a route. The requests have no arguments, so they change
    nothing, and a route that exists usually answers with 400."""
    paths = ["/", "/commands", "/console/", "/live", "/metrics", "/ready"]
    requests = [("GET", path) for path in paths]
    requests += [("POST", f"/commands/{name}") for name in ("restore", "rest")]
    for path in source_strings("/api/[a-z_/]*[a-z]"):
        requests += [(method, f"/console{path}") for method in ("GET", "POST", "PUT", "DELETE")]
    for method, path in requests:
        if _request(port, method, path, read=False)[0] not in (404, 405):
            yield f"HTTP {method} {path}"


# -- the members' protocol --------------------------------------------------------------------------------


def _member_protocol(election_port: int) -> Iterator[str]:
    """Perform the handshake of a released version, and read the map in which the member describes itself."""
    with socket.create_connection((HOST, election_port), WAIT_SECONDS) as sock, sock.makefile("rb") as stream:

        def send(message: object) -> None:
            data = cbor2.dumps(message)
            sock.sendall(struct.pack(">i", len(data)) + data)

        def receive() -> object:
            return cbor2.loads(stream.read(*struct.unpack(">i", stream.read(4))))

        send(["coord", 2, "election", 9, 1, b"coord\x03".ljust(32, b"n")])  # from member 9 to member 1
        receive()
        send([b""])  # the proof, in an ensemble without a secret
        send({"rules_known": 1000})
        about = receive()
    assert isinstance(about, dict), f"the member refused the handshake: {about}"
    yield from (f"member handshake: {key} is a {type(value).__name__}" for key, value in about.items())
    yield from (f"member message {tag}" for tag in MESSAGE_TAGS)
