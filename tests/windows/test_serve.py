"""``coord serve`` as a process on Windows: its signals, ports, streams and messages."""

from __future__ import annotations

import json
import re
from contextlib import ExitStack
from urllib.request import ProxyHandler, build_opener

from coord import blocking
from tests.support.certificates import Authority
from tests.support.rawclient import RawClient
from tests.support.waiting import WAIT_SECONDS, wait_until
from tests.windows.programs import COORD, python, run
from tests.windows.servers import HOST, Server, coord_after, free_port, stop


def test_ctrl_c_stops_the_server_and_its_data_remains(start, tmp_path):
    server = Server(start, tmp_path)
    process = server.start()
    with blocking.connect(server.address) as zk:
        zk.create("/kept", b"\r\n\x1a\n")
    stop(process)
    server.start()
    with blocking.connect(server.address) as zk:
        assert zk.get("/kept")[0] == b"\r\n\x1a\n"


WAITING_WORK = """
import sys, time
from pathlib import Path
from coord.server.disk.background_process import serve_request

def work(request):
    Path("begun").touch()
    while not Path("interrupted").exists():
        time.sleep(0.05)
    return "finished"

sys.exit(serve_request(work))
"""

INTERRUPTED_SERVER = """
import signal, sys, trio
from pathlib import Path
from coord.server.disk.background_process import run_module

sys.path.append(str(Path("modules").absolute()))
signal.signal(signal.SIGINT, lambda *_: print("received Ctrl-C", flush=True))
print(trio.run(run_module, "waiting_work", {}))
"""


def test_ctrl_c_does_not_reach_a_background_process(start, tmp_path):
    """Otherwise a clean stop would log that the snapshot has failed, with a traceback."""
    (tmp_path / "modules").mkdir()
    (tmp_path / "modules/waiting_work.py").write_text(WAITING_WORK)
    server = start(*python(INTERRUPTED_SERVER))
    wait_until((tmp_path / "begun").exists, "the background process runs")
    server.press_ctrl_c()
    server.expect("received Ctrl-C")
    (tmp_path / "interrupted").touch()
    server.expect("finished")


def test_a_second_server_is_refused_the_data_directory(start, tmp_path):
    first = Server(start, tmp_path / "first")
    first.start()
    second = Server(start, tmp_path / "second")
    second.config_file.write_text(second.config_file.read_text().replace("/second/data", "/first/data"))
    refusal = run(*COORD, "serve", second.config_file, status=1).stderr
    assert "in use" in refusal
    assert str(first.data_dir) in refusal.replace("\\\\", "\\")


def test_a_second_server_is_refused_the_port(start, tmp_path):
    first = Server(start, tmp_path / "first")
    first.start()
    second = Server(start, tmp_path / "second")
    second.config_file.write_text(first.config_file.read_text().replace("/first/data", "/second/data"))
    refusal = run(*COORD, "serve", second.config_file, status=1).stderr
    assert str(first.port) in refusal
    assert "Unknown error" not in refusal
    assert "Traceback" not in refusal
    assert first.four_letter_word("ruok") == "imok"


def test_the_http_port_answers(start, tmp_path):
    port = free_port()
    process = Server(start, tmp_path, f"admin.serverPort={port}", f"admin.serverAddress={HOST}").start()
    opener = build_opener(ProxyHandler({}))

    def get(path):
        with opener.open(f"http://{HOST}:{port}{path}", timeout=WAIT_SECONDS) as response:
            return response.read().decode()

    process.expect(str(port))
    assert json.loads(get("/commands/monitor"))["server_state"] == "standalone"
    assert "znode_count" in get("/metrics")
    stop(process)


def test_every_four_letter_word_answers(start, tmp_path):
    server = Server(start, tmp_path)
    process = server.start()
    for word in ("conf", "cons", "dirs", "dump", "envi", "isro", "mntr", "ruok", "srvr", "stat", "wchs"):
        assert server.four_letter_word(word), word
    stop(process)


def test_more_than_512_clients_are_served(start, tmp_path):
    server = Server(start, tmp_path, "maxClientCnxns=0")
    server.start()
    with ExitStack() as stack:
        clients = [stack.enter_context(RawClient.open(server.port)) for _ in range(600)]
        for number, client in enumerate(clients):
            assert client.create(f"/{number}", b"").err == 0
        assert "zk_num_alive_connections\t601" in server.four_letter_word("mntr")


def test_separate_pipes_for_stdout_and_stderr_stay_separate(start, tmp_path):
    """On Windows, all pipes have the same device and inode number."""
    printing = "\n".join(
        [
            "import sys, threading",
            "def print_on_request():",
            "    sys.stdin.readline()",
            "    print('to stdout', flush=True)",
            "    print('to stderr', file=sys.stderr, flush=True)",
            "threading.Thread(target=print_on_request, daemon=True).start()",
        ]
    )
    process = Server(start, tmp_path).start(coord_after(printing))
    process.press_enter()
    process.expect("to stdout")
    process.expect("to stderr")
    stop(process)
    assert process.stdout == ["to stdout\n"]
    assert "to stderr\n" in process.stderr
    assert "serving clients" in "".join(process.stderr)


def test_no_message_warns_of_permissions(start, tmp_path):
    """On Windows, the mode of every file seems to let all users read it."""
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    (tmp_path / "jaas.conf").write_text(
        'Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_ada="0123456789abcdef"; };'
    )
    (tmp_path / "password").write_text("0123456789abcdef")
    server = Server(
        start,
        tmp_path,
        f"secureClientPort={free_port()}",
        f"secureClientPortAddress={HOST}",
        f"ssl.keyStore.location={Authority(tmp_path).issue(HOST).as_posix()}",
        "ssl.keyStore.passwordPath=password",
        "ssl.clientAuth=none",
        "memberSecretFile=secret",
        "java.security.auth.login.config=jaas.conf",
        "audit.file=audit.log",
        "archiveDir=archive",
    )
    for _ in ("new directory", "existing directory"):
        process = server.start()
        stop(process)
        output = process.output.replace(tmp_path.name, "")
        assert (
            re.findall(r"(?im)^.*(?:chmod|chown|can read|readable|other users|every user).*$", output) == []
        )
