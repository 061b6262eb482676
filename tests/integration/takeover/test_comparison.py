"""A takeover reports how coord would treat clients differently, and waits for a writer of ZooKeeper's log.

A coord server stands in for the ZooKeeper that is asked. `tests/interop/takeover` asks a real one.
"""

import errno
import fcntl
import os
import socket
import subprocess
import sys
import tempfile
import threading
from contextlib import contextmanager
from itertools import takewhile
from unittest.mock import Mock

import pytest

from coord import ACL, Id, Perms, blocking
from coord.__main__ import main
from coord.config import Config
from coord.operating.takeover.comparison import data_problems
from coord.operating.takeover.local_standby import take_over
from coord.operating.takeover.zookeeper_process import has_writer
from coord.testing import server_in_thread
from tests.integration.takeover.host import FOLLOWING, JAAS, assert_warnings, refusal, warnings_in
from tests.support.servers import free_port
from tests.support.waiting import WAIT_SECONDS
from tests.unit.takeover.sample_members import earlier, member

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the open files of a process"),
]

NOT_ASKED = "could not ask ZooKeeper"
ENFORCED = ["enforce.auth.enabled=true", "enforce.auth.schemes=digest"]
PORT_IN_USE = "which a program other than ZooKeeper uses"


def as_options(lines):
    return [f"-Dzookeeper.{line}" for line in lines]


@contextmanager
def zookeepers_address(*, refuses):
    """Yield the lines of zoo.cfg that name a server which refuses or serves anonymous clients."""
    with server_in_thread(enforced_schemes=frozenset(["digest"] * refuses)) as server:
        host, _, port = server.connect_string.partition(":")
        yield f"clientPortAddress={host}", f"clientPort={port}"


# -- asking ZooKeeper ----------------------------------------------------------------------------------


def test_a_takeover_is_refused_if_only_zookeeper_refuses_anonymous_clients(host, caplog):
    host.start_zookeeper()
    with zookeepers_address(refuses=True) as address:
        message = refusal(host.config(*address))
        assert f"add sessionRequireClientSASLAuth=true and {JAAS}=FILE to zoo.cfg" in message
        assert FOLLOWING not in caplog.messages
        assert take_over(host.config(*address, "sessionRequireClientSASLAuth=true", f"{JAAS}=digest"))
    assert NOT_ASKED not in caplog.text


@pytest.mark.parametrize("options", [[], as_options(ENFORCED)], ids=["open", "overridden option"])
def test_a_zookeeper_that_serves_anonymous_clients_is_taken_over(host, caplog, options):
    host.start_zookeeper(*options)
    with zookeepers_address(refuses=False) as address:
        assert take_over(host.config(*address))
    assert_warnings(caplog, [PORT_IN_USE])
    assert NOT_ASKED not in caplog.text


@pytest.mark.parametrize("answer", [b"", b"HTTP/1.1 400 Bad Request\r\n\r\n", bytes(8)])
def test_no_answer_is_no_reason_to_refuse(host, caplog, answer):
    def reply():
        while True:
            connection, _ = listener.accept()
            with connection:
                if connection.recv(100):  # The check of the port sends nothing.
                    connection.sendall(answer)
                    return

    host.start_zookeeper()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(WAIT_SECONDS)
        (thread := threading.Thread(target=reply)).start()
        assert take_over(
            host.config("clientPortAddress=127.0.0.1", f"clientPort={listener.getsockname()[1]}")
        )
        thread.join()
    assert caplog.text.count(NOT_ASKED) == 1


@pytest.mark.parametrize(("lines", "count"), [([], 1), (ENFORCED, 0)])
def test_one_line_says_that_a_stopped_zookeeper_was_not_asked(host, caplog, lines, count):
    assert take_over(host.config(*lines))
    assert caplog.text.count(NOT_ASKED) == count


def test_a_remote_takeover_says_that_zookeeper_was_not_asked(host):
    host.config()
    command = [sys.executable, "-m", "coord", "serve", "--take-over", "--from", f"127.0.0.1:{free_port()}"]
    with subprocess.Popen([*command, host.file], stderr=subprocess.PIPE, text=True) as process:
        try:
            lines = [*takewhile(lambda line: "no ZooKeeper leader" not in line, process.stderr)]
        finally:
            process.kill()
    assert sum(NOT_ASKED in line for line in lines) == 1


@pytest.mark.parametrize(("refuses", "has_new_leader"), [(True, False), (False, False), (True, True)])
def test_seeding_only_warns(tmp_path, capsys, refuses, has_new_leader):
    """Under a new leader, the question would be a write that the takeover lacks."""
    leader = earlier(member(tmp_path, 1))
    follower = member(tmp_path, 2)
    (follower.data_dir / "myid").write_text("2")
    (follower.data_dir / "version-2/acceptedEpoch").write_text(str((leader.zxid >> 32) + has_new_leader))
    file = tmp_path / "zoo.cfg"
    members = [f"server.{n}=127.0.0.1:{free_port()}:{free_port()}" for n in (1, 2, 3)]
    with zookeepers_address(refuses=refuses) as address:
        file.write_text("\n".join([f"dataDir={follower.data_dir}", *address, *members]))
        arguments = ["--until", hex(leader.zxid), "--token", leader.token]
        assert main(["migrate", str(follower.data_dir), str(file), *arguments]) == 0
    output = capsys.readouterr().out
    assert ("warning: ZooKeeper refuses anonymous clients" in output) == (refuses and not has_new_leader)
    assert (NOT_ASKED in output) == has_new_leader


def test_an_offline_migration_opens_no_session(host, capsys):
    """The session's transactions would invalidate the token for a later copy of ZooKeeper's files."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        host.config("clientPortAddress=127.0.0.1", f"clientPort={listener.getsockname()[1]}")
        assert main(["migrate", str(host.data), str(host.file)]) == 0
        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            listener.accept()
    assert capsys.readouterr().out.count(NOT_ASKED) == 1


# -- Java options --------------------------------------------------------------------------------------


@pytest.mark.parametrize("source", ["command", "JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"])
def test_a_security_option_is_required_from_each_source(host, source):
    options = as_options(ENFORCED)
    if source == "command":
        host.start_zookeeper(*options, env={"JAVA_TOOL_OPTIONS": "-Dunclosed='"})
    else:
        host.start_zookeeper(env={source: " ".join(options)})
    assert f"add {' and '.join(ENFORCED)} to zoo.cfg" in refusal(host.config())
    assert take_over(host.config(*ENFORCED))


def test_a_later_option_can_switch_authentication_off(host):
    host.start_zookeeper(
        *as_options(ENFORCED), env={"_JAVA_OPTIONS": "-Dzookeeper.enforce.auth.enabled=false"}
    )
    assert take_over(host.config())


@pytest.mark.parametrize("file", ["zoo.cfg", "another.cfg"])
def test_zookeepers_own_zoo_cfg_overrides_its_options(host, caplog, file):
    config = host.config("enforceQuota=false", "snapCount=2000")
    host.file.with_name("another.cfg").write_text("tickTime=2000")
    host.start_zookeeper(
        file, env={"JAVA_TOOL_OPTIONS": "-Dzookeeper.enforceQuota=true -Dzookeeper.snapCount=9"}
    )
    if file == "zoo.cfg":
        assert take_over(config)
        assert_warnings(caplog, [])
    else:
        assert "add enforceQuota=true" in refusal(config)
        assert_warnings(caplog, ["snapCount=9"])


def test_a_line_that_may_be_newer_than_zookeeper_does_not_hide_its_command_line(host):
    host.start_zookeeper("-Dzookeeper.enforceQuota=true", "zoo.cfg")
    assert "add enforceQuota=true" in refusal(host.config("enforceQuota=false"))


def test_a_refusal_guesses_no_lines_if_the_options_give_them(host):
    host.start_zookeeper(*as_options(ENFORCED))
    with zookeepers_address(refuses=True) as address:
        assert refusal(host.config(*address)).endswith(f"ZooKeeper; add {' and '.join(ENFORCED)} to zoo.cfg")
        assert "SASL" not in refusal(host.config(*address))


def test_the_refusal_for_a_limit_does_not_speak_of_rejected_clients(host):
    host.start_zookeeper("-Dzookeeper.globalOutstandingLimit=500")
    assert refusal(host.config()).endswith("strict than ZooKeeper; add globalOutstandingLimit=500 to zoo.cfg")


DIGEST = "super:" + "A" * 27 + "="
OTHER_LINES = [
    f"DigestAuthenticationProvider.superDigest={DIGEST}",
    "4lw.commands.whitelist=ruok,mntr",
    "admin.commandURL=/zk",
]
OTHER_OPTIONS = ["-Djute.maxbuffer=0x400000", *as_options(OTHER_LINES)]


def test_one_warning_lists_the_other_options_without_secrets(host, caplog):
    host.start_zookeeper(*OTHER_OPTIONS, "-Dzookeeper.authProvider.1=com.example.Provider")
    assert take_over(host.config())
    (warning,) = warnings_in(caplog)
    for line in ("jute.maxbuffer=0x400000", "superDigest=***", *OTHER_LINES[1:], "com.example.Provider"):
        assert line in warning
    assert DIGEST not in warning


@pytest.mark.parametrize("way", ["zoo.cfg", "SERVER_JVMFLAGS"])
def test_the_same_settings_cause_no_warning(host, caplog, way):
    without_effect = [
        "log.dir=/var/log",
        "forceSync=no",
        "fips-mode=false",
        "snapCount=many",
        "skipACL=no",
        "admin.enableServer=false",
        "connection_throttle_fill_time=1",
        "enforce.auth.enabled=false",
        "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    ]
    host.start_zookeeper(*OTHER_OPTIONS, *as_options(without_effect))
    if way == "zoo.cfg":
        assert take_over(host.config("jute.maxbuffer=4194304", *OTHER_LINES))
    else:
        assert take_over(host.config(environment={way: " ".join(OTHER_OPTIONS)}))
    assert_warnings(caplog, [])


@pytest.mark.parametrize(
    ("options", "reasons"), [([], ["ZooKeeper ignores jute.maxbuffer"]), (["-Djute.maxbuffer=65536"], [])]
)
def test_a_small_limit_in_zoo_cfg_causes_a_warning(host, caplog, options, reasons):
    host.start_zookeeper(*options)
    assert take_over(host.config("jute.maxbuffer=65536"))
    assert_warnings(caplog, reasons)


@pytest.mark.parametrize(("text", "warns"), [("True", True), ("true", False), ("False", False)])
@pytest.mark.parametrize("way", ["zoo.cfg", "SERVER_JVMFLAGS"])
def test_a_capitalized_true_for_kerberos_names_causes_a_warning(host, caplog, text, warns, way):
    line = f"kerberos.removeRealmFromPrincipal={text}"
    if way == "zoo.cfg":
        config = host.config(f"{JAAS}=kerberos", line)
    else:
        config = host.config(f"{JAAS}=kerberos", environment={way: f"-Dzookeeper.{line}"})
    refusal(config)  # only because the keytab is missing
    assert any(f"reads {line} as false" in warning for warning in warnings_in(caplog)) == warns


# -- the data ------------------------------------------------------------------------------------------


def test_a_local_takeover_warns_of_a_feature_of_the_data(host, caplog):
    assert take_over(host.config("extendedTypesEnabled=false"))
    assert_warnings(caplog, ["TTL znodes"])


def test_each_disabled_feature_of_the_data_causes_a_warning():
    with server_in_thread(jute_maxbuffer=2**22) as server, blocking.connect(server.connect_string) as zk:
        machine = server._inner.server.replica.machine
        assert [*data_problems(machine, Config())] == []
        zk.create("/large", bytes(2**21), acl=[ACL(Perms.ALL, Id("digest", "ann:x"))])
        zk.create(
            "/zookeeper/quota/large/zookeeper_limits",
            b"count=-1,bytes=-1=;countHardLimit=5",
            make_parents=True,
        )
        zk.create("/zookeeper/quota/large/zookeeper_stats")
        problems = [*data_problems(machine, Config(digest_enabled=False))]
        assert [*data_problems(machine, Config(jute_maxbuffer=2**22, enforce_quota=True))] == []
    for reason, problem in zip(["digest users", "hard quotas", "jute.maxbuffer"], problems, strict=True):
        assert reason in problem.text
        assert not problem.is_certain


# -- writers of the log --------------------------------------------------------------------------------


@contextmanager
def opened_under_another_path(host, tmp_path, mode):
    """Yield a process that has the log open through a hard link. A container also has another path."""
    link = tmp_path / host.log.name
    link.hardlink_to(host.log)
    with link.open(mode) as log:
        process = subprocess.Popen(["cat"], stdin=subprocess.PIPE, stderr=log)
    with process:
        yield process


@pytest.mark.parametrize(("mode", "waits"), [("ab", True), ("rb", False)])
def test_a_takeover_waits_only_for_a_writer_with_another_path(host, tmp_path, caplog, mode, waits):
    with opened_under_another_path(host, tmp_path, mode) as process:
        host.stop_when_followed(process)
        assert take_over(host.config())
    assert (FOLLOWING in caplog.messages) == waits


@contextmanager
def invisible_writer(file):
    """Keep the file open for writing in a socket's queue, where no process has a descriptor for it."""
    sender, receiver = socket.socketpair()
    with sender, receiver:
        with file.open("ab") as opened:
            socket.send_fds(sender, [b"."], [opened.fileno()])
        yield


def test_a_writer_is_found_without_another_file_and_in_a_read_only_directory(tmp_path, monkeypatch):
    log = tmp_path / "log.1"
    with invisible_writer(log):
        assert has_writer(log)
        (tmp_path / "snapshot.0").touch()
        monkeypatch.setattr(tempfile, "TemporaryFile", Mock(side_effect=OSError(errno.EROFS, "read-only")))
        assert has_writer(log)
    assert not has_writer(log)


def test_a_takeover_is_refused_while_an_invisible_process_writes(host):
    files = sorted(host.log.parent.iterdir())
    with invisible_writer(host.log):
        assert "cannot see has ZooKeeper's log open for writing" in refusal(host.config())
    assert sorted(host.log.parent.iterdir()) == files
    assert take_over(host.config())
    os.close(os.open(host.log, os.O_WRONLY | os.O_NONBLOCK))  # This fails while there is a lease.


@pytest.mark.parametrize("code", [errno.EAGAIN, errno.EINVAL, errno.EACCES])
def test_a_file_system_without_leases_does_not_prevent_a_takeover(host, monkeypatch, code):
    control = fcntl.fcntl

    def without_leases(file, command, *arguments):
        if command == fcntl.F_SETLEASE:
            raise OSError(code, os.strerror(code))
        return control(file, command, *arguments)

    monkeypatch.setattr(fcntl, "fcntl", without_leases)
    assert take_over(host.config())
