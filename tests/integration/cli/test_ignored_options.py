"""No option is dropped silently, even before a command that has its own parser."""

import json

import pytest

from coord.__main__ import PROGRAMS, main
from coord.storage.metadata_files import Owner, save_owner
from tests.unit.operating.backups import a_backup


def status_of(*words):
    with pytest.raises(SystemExit) as end:
        main(list(map(str, words)))
    return end.value.code


def test_json_reaches_inspect(tmp_path, capsys):
    a_backup(tmp_path / "backup")
    assert status_of("--json", "inspect", tmp_path / "backup") == 0
    out, err = capsys.readouterr()
    assert json.loads(out.splitlines()[0])["kind"] == "backup"
    assert err == ""


@pytest.mark.sampled
@pytest.mark.parametrize("name", PROGRAMS)
def test_any_other_option_causes_a_warning_without_its_value(name, capsys, monkeypatch):
    monkeypatch.setenv("COORD_SERVER", "127.0.0.1:1")
    assert status_of("--timeout", "5", "--auth", "digest:ann:secret", name, "--help") == 0
    assert capsys.readouterr().err == f"coord: warning: `{name}` ignores --timeout, --auth before its name\n"


@pytest.fixture
def leave(tmp_path, monkeypatch, capsys):
    """Runs `coord leave` for a stopped member. Returns whether it got as far as asking that member."""
    monkeypatch.chdir(tmp_path)
    coord_dir = tmp_path / "coord-data/coord"
    coord_dir.mkdir(parents=True)
    save_owner(coord_dir, Owner("0" * 16, 1, coord_dir.parent))

    def run(servers, own_line, *settings):
        members = f"server.1={own_line}\nserver.3=127.0.0.1:13:23;127.0.0.1:33\nversion=100000001\n"
        (coord_dir / "members").write_text(members)
        (tmp_path / "zoo.cfg").write_text("\n".join(["dataDir=coord-data", *settings]))
        status = status_of("--server", servers, "leave", *["zoo.cfg"] * bool(settings))
        errors = capsys.readouterr().err
        assert "warning" not in errors
        assert (status, "--member ID`" in errors) in ((1, False), (2, True))
        return "no server that was started with --join is running" in errors

    return run


def test_leave_accepts_the_advertised_address_and_the_directory(leave, tmp_path):
    assert leave("127.0.0.1:33,zk1.invalid:31/app", "zk1.invalid:11:21;31")
    assert leave("gateway.invalid:41", "zk1.invalid:11:21;gateway.invalid:41", "clientPort=31")
    assert leave(f"local:{tmp_path}/coord-data", "zk1.invalid:11:21;31")


def test_leave_accepts_an_address_on_which_the_member_listens(leave):
    assert leave("localhost:31", "zk1.invalid:11:21;31")
    assert leave("127.0.0.1:31", "zk1.invalid:11:21;41", "clientPort=31")


@pytest.mark.parametrize("servers", ["127.0.0.1:33", "127.0.0.3:31", "", "local:/other"])
def test_leave_refuses_another_server(leave, servers):
    assert not leave(servers, "127.0.0.1:11:21;127.0.0.1:31", "clientPort=31", "clientPortAddress=127.0.0.1")


def test_leave_reports_a_directory_without_a_member(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert status_of("--server", "127.0.0.1:33", "leave") == 1
    assert "no server that was started with --join is running" in capsys.readouterr().err


@pytest.mark.usefixtures("leave")
def test_leave_ignores_the_environment_variable(monkeypatch, capsys):
    monkeypatch.setenv("COORD_SERVER", "127.0.0.1:33")
    assert status_of("--timeout", "5", "leave") == 1
    assert "no server that was started with --join is running" in capsys.readouterr().err


def test_a_read_warns_of_an_empty_server(run, server):
    ran = run("ls / --server ''")
    assert (ran.code, ran.out) == (0, "[zookeeper]\n")
    assert ran.err == f"coord: warning: --server is empty, so this command uses {server}\n"


def test_a_negative_number_gets_a_hint(refused, ok):
    assert "put -- before it" in refused("create /x -5")[1]
    ok("create /x -- -5")
    assert ok("get /x") == "-5\n"
