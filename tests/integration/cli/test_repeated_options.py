"""An option that names what a command acts on is not dropped if it is repeated. For a setting, the last
value wins."""

import shlex

import pytest
from click.shell_completion import ShellComplete

from coord import blocking
from coord.__main__ import main
from coord.cli.command_line import cli
from tests.unit.operating.backups import a_backup

REFUSAL = "expected one value, got '1' and '2'; "


@pytest.mark.parametrize(
    ("line", "option"),
    [
        ("queue /q {}", "--put-back"),
        ("queue /q {}", "--remove"),
        ("queue /q --force {}", "--release"),
        ("queue /q --force --release item {}", "--session"),
        ("unlock /l {}", "--session"),
        ("topics plan --replication-factor 2 {}", "--topic"),
        ("topics elect orders-0 {}", "--broker"),
        ("topics wait {}", "--leaders"),
        ("topics wait {}", "--deletion"),
        ("reconfig {}", "--members"),
        ("create /a {}", "--file"),
        ("set /a {}", "-f"),
        ("multi {}", "-f"),
    ],
)
def test_two_values_are_refused(refused, line, option):
    code, message = refused(line.format(f"{option} 1 {option} 2"))
    assert code == 2
    assert option in message
    assert REFUSAL in message


@pytest.mark.parametrize("line", ["multi -f 1 --file=2", "queue /q --remove 1 --remove 2 --remove 1"])
def test_the_shell_refuses_two_values(run, line):
    ran = run(f"shell -c {shlex.quote(line)}")
    assert ran.code == 2
    assert REFUSAL in ran.err


@pytest.mark.parametrize(("line", "option"), [("leave", "--member"), ("inspect --log backup", "--path")])
def test_a_server_command_refuses_two_values(line, option, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(SystemExit) as end:
        main([*line.split(), option, "1", option, "2"])
    assert end.value.code == 2
    assert f"{option}: {REFUSAL}" in capsys.readouterr().err


def test_only_the_same_dead_letter_may_be_named_twice(server, refused, ok):
    with blocking.connect(server) as zk:
        queue = blocking.Queue(zk, "/orders")
        for data in (b"a", b"b"):
            queue.put(data)
            with queue.take() as item:
                item.set_aside()
        first, second = queue.aside()
        assert refused(f"queue /orders --put-back {first} --put-back {second}")[0] == 2
        assert list(queue.aside()) == [first, second]
        ok(f"queue /orders --put-back {first} --put-back {first}")
        assert list(queue.aside()) == [second]


def test_a_server_command_accepts_the_same_value_twice(tmp_path):
    a_backup(tmp_path / "backup")
    assert main(["inspect", str(tmp_path / "backup"), "--path", "/", "--path", "/"]) == 0


def test_the_last_value_of_a_setting_wins(ok, server, closed_address):
    assert ok(f"ls / --server {closed_address} --server {server}") == "[zookeeper]\n"


def test_completion_does_not_offer_the_option_again():
    completion = ShellComplete(cli, {}, "coord", "_COORD_COMPLETE")
    offered = completion.get_completions(["queue", "--put-back", "a"], "--put")
    assert [item.value for item in offered] == ["--put-back-all"]
