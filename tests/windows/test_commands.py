"""Each command works on Windows, or refuses before it changes anything."""

import os
import subprocess
import sys
from urllib.request import ProxyHandler, build_opener

import click
import pytest

import coord.cli.main
from coord.blocking import connect
from tests.support.waiting import WAIT_SECONDS
from tests.windows.programs import COORD, run
from tests.windows.servers import Server, free_port, stop

EVERY_BYTE = bytes(range(256)) + b"\r\n\x1a\n"
NAME = "größe-東京-Москва"
CHILD = (sys.executable, "-c", "exit(7)")
PREPARED = ("/queue/entries", "/queue/taken", "/brokers/ids", "/brokers/topics", "/admin/delete_topics")

# Each row has the arguments, the exit status, and a part of the output. The rows run in this order, on one
# server. A status of None means that the command runs until Ctrl-C.
COMMANDS = [
    ("create /a one", 0, "/a"),
    ("set /a two", 0, ""),
    ("get /a", 0, "two"),
    ("ls /", 0, "zookeeper"),
    ("stat /a", 0, "dataVersion = 1"),
    ("stat /", 0, "numChildren"),  # Its times are at the start of 1970.
    ("tree /", 0, "quota"),
    ("setAcl /a world:anyone:cdrwa", 0, ""),
    ("getAcl /a", 0, "anyone"),
    ("sync /a", 0, ""),
    ("getEphemerals /", 0, ""),
    ("getAllChildrenNumber /a", 0, "0"),
    ("setquota -n 5 /a", 0, ""),
    ("listquota /a", 0, "znodes 5"),
    ("delquota /a", 0, ""),
    ("whoami", 0, "127.0.0.1"),
    ("addauth digest anna:secret", 0, ""),
    (("multi", "create /b", "create /b/c"), 0, "/b/c"),
    ("export /b --output b.json", 0, ""),
    ("delete /b/c", 0, ""),
    ("deleteall /b", 0, ""),
    ("import b.json", 0, "2"),
    (("lock", "/lock", *CHILD), 7, ""),
    (("elect", "/election", *CHILD), 7, ""),
    (("once", "/jobs/job", "--every", "1h", *CHILD), 7, ""),
    ("jobs /jobs/job", 0, "exit status 7"),
    ("locks /lock", 1, "nobody holds"),
    ("unlock /lock --force", 1, "/lock"),
    ("leader /election", 1, "nobody leads"),
    ("queue /queue", 0, "0 waiting"),
    ("status", 0, "/jobs/job"),
    ("watch /a --data", None, "watching"),
    ("top --once", 0, "standalone"),
    ("brokers", 1, "broker"),
    ("topics list", 0, ""),
    ("topics describe", 1, "no controller"),
    ("topics create t --replica-assignment 1", 0, "created"),
    ("topics extend t --partitions 2", 2, "replication factor"),
    ("topics move t-0 2", 2, "registered brokers"),
    ("topics cancel --all", 1, "no move"),
    ("topics plan --drain 1", 2, "another broker"),
    ("topics elect t-0 --broker 1", 1, "offline"),
    ("topics wait --moves", 0, ""),
    ("topics recover b.json --brokers 1", 2, "b.json"),
    ("topics cluster-id", 1, "no ID"),
    ("topics retire 9", 0, "retired"),
    ("topics delete t", 0, "marked"),
    ("members", 0, "standalone"),
    ("yield", 1, "leader"),
    ("config", 1, "standalone"),
    ("reconfig -remove 2", 1, "disabled"),
    ("raise-tokens --above 5", 4, "super user"),
    ("version", 0, "coord"),
    ("bench --seconds 0.2 --warm-up 0 --clients 2", 0, "p99"),
    (("shell", "-c", "get /a"), 0, "two"),
    ("completion bash", 0, "_COORD_COMPLETE"),
    ("console --port 0", None, "http://127.0.0.1"),
    ("backup saved", 0, "znodes"),
    ("inspect saved", 0, "znodes"),
    ("prune saved --days 30", 1, "expected a log archive"),
    ("restore saved copy.cfg", 0, "restored"),
    ("salvage copy.cfg", 0, "Nothing was changed"),
    ("serve copy.cfg", None, "serving clients"),
    ("ensemble 1", None, "127.0.0.1"),
    ("demo --list", 0, "scheduler"),
]
REFUSING = [
    "init",
    "leave",
    "migrate old zoo.cfg",
    "serve --join 127.0.0.1",
    "serve --take-over",
    "serve --from-environment",
    "demo --kafka",
    "demo replicated_log broker 1 data",
]


def words(arguments):
    return arguments.split() if isinstance(arguments, str) else list(arguments)


def command_names(group, *parents):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from command_names(command, *parents, name)
        else:
            yield (*parents, name)


def test_each_command_is_in_one_of_the_tables():
    lines = [words(arguments) for arguments, *_ in COMMANDS] + list(map(words, REFUSING))
    listed = {tuple(line[:length]) for line in lines for length in (1, 2)}
    names = set(command_names(coord.cli.main.cli))
    assert {("ls",), ("serve",), ("topics", "list")} <= names
    assert names - listed == set()


@pytest.mark.timeout(900)  # Each of the commands takes seconds to start under Wine.
def test_each_command_runs(start, tmp_path):
    server = Server(start, tmp_path / "server")
    server.start()
    with connect(server.address) as zk:
        for path in PREPARED:
            zk.ensure_path(path)
    (tmp_path / "copy.cfg").write_text(
        f"dataDir=copy\nclientPortAddress=127.0.0.1\nclientPort={free_port()}\n"
    )
    failures = []
    for arguments, status, text in COMMANDS:
        program = start(*COORD, *words(arguments), COORD_SERVER=server.address)
        if status is None:
            program.expect(text)
            program.press_ctrl_c()
        allowed = (0, 130) if status is None else (status,)
        if program.wait() not in allowed or text not in program.output or "Traceback" in program.output:
            failures.append(f"{arguments} exited with {program.wait()}:\n{program.output}")
    assert not failures, "\n".join(failures)


@pytest.mark.parametrize("arguments", REFUSING)
def test_a_command_that_needs_posix_refuses(arguments, tmp_path):
    done = run(*COORD, *words(arguments), status=2, cwd=tmp_path)
    (message,) = done.stderr.splitlines()
    assert "is not available on Windows" in message
    assert list(tmp_path.iterdir()) == []


@pytest.fixture
def command(shared_server, tmp_path):
    """A function that runs a command with bytes as its input and output."""

    def run_command(*arguments, status=0, **options):
        done = subprocess.run(
            [*COORD, *arguments],
            env={**os.environ, "COORD_SERVER": shared_server, "PYTHONUTF8": "0"},
            cwd=tmp_path,
            capture_output=True,
            timeout=WAIT_SECONDS,
            **options,
        )
        assert done.returncode == status, done.stderr
        return done

    return run_command


def test_data_keeps_every_byte(command, shared_server, tmp_path):
    (tmp_path / "value").write_bytes(EVERY_BYTE)
    command("create", "-p", "/bytes/file", "--file", "value")
    command("create", "/bytes/pipe", "--file", "-", input=EVERY_BYTE)
    assert command("get", "/bytes/file", "--raw").stdout == EVERY_BYTE
    exported = command("export", "/bytes", "--format", "cbor").stdout
    command("import", "-", "/from-pipe", input=exported)
    command("export", "/bytes", "--format", "cbor", "--output", "export")
    command("import", "export", "/from-file")
    with connect(shared_server) as zk:
        for root in ("/bytes", "/from-pipe", "/from-file"):
            assert [zk.get(f"{root}/{name}")[0] for name in ("file", "pipe")] == [EVERY_BYTE] * 2


def test_a_backup_is_restored_with_every_byte(command, shared_server, start, tmp_path):
    with connect(shared_server) as zk:
        zk.create(f"/saved-{NAME}", EVERY_BYTE)
    (tmp_path / "piped").write_bytes(command("backup", "-").stdout)
    assert NAME.encode() in command("inspect", "piped", "--depth", "1").stdout
    (tmp_path / "backup").write_text("an older backup")
    command("backup", "backup", "--force")
    server = Server(start, tmp_path / NAME)
    command("restore", "backup", str(server.config_file))
    program = server.start()
    with connect(server.address) as zk:
        assert zk.get(f"/saved-{NAME}")[0] == EVERY_BYTE
    stop(program)


def test_salvage_recovers_the_writes_before_a_damaged_one(command, start, tmp_path):
    server = Server(start, tmp_path)
    program = server.start()
    with connect(server.address) as zk:
        for name in ("kept", "damaged", "later", "last"):
            zk.create(f"/{name}", EVERY_BYTE)
    stop(program)
    (log,) = (
        file for file in server.data_dir.rglob("*") if file.is_file() and b"/damaged" in file.read_bytes()
    )
    log.write_bytes(log.read_bytes().replace(b"/damaged", b"/DAMAGED"))
    command("inspect", str(server.data_dir), status=1)
    command("salvage", "zoo.cfg", "--write")
    server.start()
    with connect(server.address) as zk:
        assert zk.get("/kept")[0] == EVERY_BYTE


def test_results_and_errors_reach_a_pipe_in_utf_8(command):
    assert NAME.encode() in command("create", f"/{NAME}").stdout
    assert NAME.encode() in command("create", f"/{NAME}", status=1).stderr


def test_a_closed_pipe_ends_a_stream_quietly(shared_server):
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as output:
        arguments = [*COORD, "--server", shared_server, "watch", "/zookeeper", "--data"]
        done = subprocess.run(arguments, stdout=output, stderr=subprocess.PIPE, timeout=WAIT_SECONDS)
    assert (done.returncode, done.stderr) == (0, b"")


def test_the_null_device_is_not_a_terminal(shared_server):
    nothing = subprocess.DEVNULL
    arguments = [*COORD, "--server", shared_server, "shell"]
    done = subprocess.run(
        arguments, stdin=nothing, stdout=nothing, stderr=subprocess.PIPE, timeout=WAIT_SECONDS
    )
    assert (done.returncode, done.stderr) == (0, b"")


def test_the_shell_runs_a_script_as_windows_writes_it(command, tmp_path):
    script = tmp_path / "script"
    script.write_text(f"create /script {NAME}\nget /script\n", encoding="utf-8-sig")
    with script.open("rb") as file:
        assert command("shell", stdin=file).stdout.endswith(f"\n{NAME}\n".encode())
    assert command("shell", input=b"get /script\r\n").stdout == f"{NAME}\n".encode()


def test_ctrl_c_ends_a_shell_that_waits_for_its_script(start, shared_server):
    shell = start(*COORD, "--server", shared_server, "shell")
    shell.process.stdin.write("ls /\n")
    shell.process.stdin.flush()
    shell.expect("zookeeper")
    shell.press_ctrl_c()
    assert shell.wait() == 130


@pytest.mark.parametrize(
    ("arguments", "status"),
    [("shell", 2), ("multi --file text", 2), ("import text", 2), ("serve text", 2)],
)
def test_a_file_in_utf_16_is_refused_with_that_cause(command, tmp_path, arguments, status):
    (tmp_path / "text").write_text("create /utf-16\n", encoding="utf-16")
    with (tmp_path / "text").open("rb") as file:
        done = command(*words(arguments), stdin=file, status=status)
    assert b"UTF-16" in done.stdout + done.stderr


def test_the_console_serves_a_page_and_names_a_port_in_use(command, start, shared_server):
    port = str(free_port())
    url = start(*COORD, "--server", shared_server, "console", "--port", port).expect("http://")
    with build_opener(ProxyHandler({})).open(url, timeout=WAIT_SECONDS) as page:
        assert b"<script" in page.read()
    message = command("console", "--port", port, status=1).stderr
    assert b"cannot listen on port" in message
    assert b"Unknown error" not in message


def test_bench_names_its_limit_on_clients(command):
    assert b"512" in command("bench", "--clients", "513", status=2).stderr


def test_a_cron_schedule_needs_a_zone(command, monkeypatch):
    monkeypatch.delenv("TZ", raising=False)
    assert b"pass --zone" in command("once", "/cron", "--cron", "0 3 * * *", *CHILD, status=2).stderr
    command("once", "/cron", "--cron", "* * * * *", "--zone", "Europe/Berlin", *CHILD, status=7)
