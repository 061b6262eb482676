"""Connection strings that name the directory of a server."""

from __future__ import annotations

import os
import pwd
from pathlib import Path
from types import SimpleNamespace

import pytest

import coord
from coord import aio, blocking
from coord.client.connection.hosts import LOCAL_PORT, Host, parse_connect_string
from coord.contrib.configured_server import configured_server
from coord.errors import BadArguments


@pytest.mark.parametrize(
    ("text", "directory", "chroot"),
    [
        ("local:/var/lib/app", "/var/lib/app", ""),
        (" local:/var/lib/app/ ", "/var/lib/app", ""),
        ("local:/var/lib/app#/jobs/", "/var/lib/app", "/jobs"),
        ("local:/a b:2181/c#", "/a b:2181/c", ""),
    ],
)
def test_a_local_connect_string_names_a_directory(text: str, directory: str, chroot: str) -> None:
    assert parse_connect_string(text) == ([Host(directory, LOCAL_PORT)], chroot)


def test_the_directory_of_the_user(monkeypatch: pytest.MonkeyPatch, tmp_path) -> None:
    """Environment variables are ignored, so that all of a user's programs reach the same server."""
    monkeypatch.setenv("HOME", "/elsewhere")
    monkeypatch.setenv("XDG_DATA_HOME", "/elsewhere")
    monkeypatch.setattr(pwd, "getpwuid", lambda _: SimpleNamespace(pw_dir=str(tmp_path)))
    own = f"{tmp_path}/.local/share/coord"
    assert parse_connect_string("local:") == ([Host(own, LOCAL_PORT)], "")
    assert parse_connect_string("local:#/jobs") == ([Host(own, LOCAL_PORT)], "/jobs")


@pytest.mark.parametrize("users", [{}, {os.geteuid(): SimpleNamespace(pw_dir="/nonexistent")}])
def test_a_user_without_a_home_directory(monkeypatch: pytest.MonkeyPatch, users) -> None:
    monkeypatch.setattr(pwd, "getpwuid", users.__getitem__)
    with pytest.raises(BadArguments, match="this user has no home"):
        parse_connect_string("local:")


@pytest.mark.parametrize("api", [coord, aio, blocking], ids=lambda api: api.__name__)
def test_a_relative_directory_is_resolved_at_construction(api, monkeypatch, tmp_path) -> None:
    (home := tmp_path / "home").mkdir()
    monkeypatch.setenv("HOME", "/elsewhere")
    monkeypatch.setattr(pwd, "getpwuid", lambda _: SimpleNamespace(pw_dir=str(home)))
    for hosts, expected in [
        ("local:./data", "home/data"),
        (b"local:./data", "home/data"),
        (["local:../data#/jobs"], "data#/jobs"),
        ("local:.", "home"),
        ("local:~", "home"),
        ("local:~/x#/jobs", "home/x#/jobs"),
        (Path("2181"), "home/2181"),
        (Path("~/x"), "home/x"),
        (tmp_path / "data", "data"),
    ]:
        monkeypatch.chdir(home)
        clients = api.connect(hosts), api.LazyClient(hosts)
        monkeypatch.chdir(tmp_path)
        assert [zk.hosts for zk in clients] == [f"local:{tmp_path}/{expected}"] * 2


def test_commands_and_plugins_accept_a_relative_directory(monkeypatch, tmp_path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COORD_SERVER", "local:./data")
    assert parse_connect_string("local:./data#/a") == ([Host(f"{tmp_path}/data", LOCAL_PORT)], "/a")
    for given in (None, "local:./data", Path("data")):
        assert configured_server(given, "setting") == f"local:{tmp_path}/data"


@pytest.mark.parametrize("name", ["a#/b", "a,b", "a "])
def test_a_directory_that_would_be_misread_is_rejected(name, monkeypatch, tmp_path) -> None:
    (tmp_path / name).mkdir(parents=True)
    monkeypatch.chdir(tmp_path / name)
    for hosts in (tmp_path / name, "local:."):
        with pytest.raises(BadArguments, match="a data directory cannot have"):
            coord.connect(hosts)


def test_hosts_called_local() -> None:
    assert parse_connect_string("local:2181") == ([Host("local", 2181)], "")
    assert parse_connect_string("local") == ([Host("local", 2181)], "")
    assert parse_connect_string("local:2181/jobs") == ([Host("local", 2181)], "/jobs")


@pytest.mark.parametrize(
    "text", ["local:data", "local:~ann/data", "a:2181,local:./data", "a:2181,local:/data"]
)
def test_a_local_connect_string_without_a_directory_is_refused(text: str) -> None:
    with pytest.raises(BadArguments, match="for a local server, use local:/directory"):
        parse_connect_string(text)


@pytest.mark.parametrize("text", ["local:/data#jobs", "local:/a,local:/b", "local:/a,b:2181", "local:#x"])
def test_a_malformed_local_string_is_rejected(text: str) -> None:
    """A typo must not start a separate server."""
    with pytest.raises(BadArguments, match="expected local:/directory or local:/directory#/chroot"):
        parse_connect_string(text)


def test_how_hosts_are_written() -> None:
    hosts = Host("/var/lib/app", LOCAL_PORT), Host("zk1", 2181), Host("::1", 2181)
    assert list(map(str, hosts)) == ["local:/var/lib/app", "zk1:2181", "[::1]:2181"]
