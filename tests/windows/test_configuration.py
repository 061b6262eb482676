"""What ``coord serve`` refuses on Windows: paths with single backslashes, and features that need POSIX."""

from __future__ import annotations

import os
import re

import pytest

from coord import ConfigError
from coord.config.loading import load_config
from tests.windows.programs import COORD, run
from tests.windows.servers import HOST, Server, free_port

FILE_KEYS = [
    "dataDir",
    "dataLogDir",
    "archiveDir",
    "audit.file",
    "dynamicConfigFile",
    "memberSecretFile",
    "membersFile",
    "java.security.auth.login.config",
    *(
        f"ssl.{store}.{name}"
        for store in (
            "keyStore",
            "trustStore",
            "quorum.keyStore",
            "quorum.trustStore",
            "quorum.client.keyStore",
        )
        for name in ("location", "passwordPath")
    ),
]


def load(directory, **values):
    """Load a zoo.cfg whose lines have exactly these values."""
    file = directory / "zoo.cfg"
    settings = {"dataDir": (directory / "data").as_posix(), "clientPort": 2181, **values}
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()), encoding="utf-8")
    return load_config(file)


@pytest.mark.parametrize("key", FILE_KEYS)
def test_single_backslashes_are_refused_in_every_key_that_names_a_file(tmp_path, key):
    with pytest.raises(ConfigError, match="backslash") as refusal:
        load(tmp_path, **{key: r"C:\coord\data"})
    assert key in str(refusal.value)
    assert "C:coorddata" not in str(refusal.value)


@pytest.mark.parametrize(
    "path",
    [r"C:\temp\new", r"C:\users\ada", r"coord\data", r"C:\\coord\data", r"\\server\share", "C:/coord/data\\"],
    ids=["escapes", "unicode-escape", "relative", "mixed", "unc", "continuation"],
)
def test_single_backslashes_are_refused_whatever_follows_them(tmp_path, path):
    with pytest.raises(ConfigError, match="backslash"):
        load(tmp_path, dataDir=path)


@pytest.mark.parametrize("separator", ["/", "\\\\"], ids=["slashes", "double-backslashes"])
def test_slashes_and_double_backslashes_name_the_intended_file(tmp_path, separator):
    def spell(name):
        return str(tmp_path / name).replace("\\", separator)

    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    config = load(
        tmp_path,
        dataDir=spell("new"),
        dataLogDir=spell("transactions"),
        archiveDir=spell("users"),
        memberSecretFile=spell("secret"),
    )
    assert config.data_dir == tmp_path / "new"
    assert config.data_log_dir == tmp_path / "transactions"
    assert config.archive_dir == tmp_path / "users"
    assert config.member_secret


def test_serve_says_how_to_write_a_path_and_creates_nothing(tmp_path):
    (tmp_path / "zoo.cfg").write_text(
        f"dataDir=coord\\data\nclientPort={free_port()}\nclientPortAddress={HOST}\n"
    )
    [message] = run(*COORD, "serve", "zoo.cfg", status=2, cwd=tmp_path).stderr.splitlines()
    assert "backslash" in message
    assert "/" in message
    assert os.listdir(tmp_path) == ["zoo.cfg"]


@pytest.mark.parametrize(
    ("feature", "arguments", "setting"),
    [
        ("--join", ["--join", HOST, "--secret", "secret", "--advertise", HOST, "zoo.cfg"], ""),
        ("--take-over", ["--take-over", "zoo.cfg"], ""),
        ("--from-environment", ["--from-environment"], ""),
        ("readers", ["zoo.cfg"], "readers=2"),
    ],
    ids=["join", "take-over", "from-environment", "readers"],
)
def test_an_unavailable_feature_refuses_with_one_sentence(start, tmp_path, feature, arguments, setting):
    Server(start, tmp_path, setting)
    (tmp_path / "secret").write_text("0123456789abcdef" * 4)
    directories = {f"ZOO_{name}_DIR": str(tmp_path / name) for name in ("CONF", "DATA", "DATA_LOG")}
    before = {file: file.read_bytes() for file in tmp_path.iterdir()}
    process = start(*COORD, "serve", *arguments, **directories)
    assert process.wait() in (1, 2)
    [message] = process.output.splitlines()
    assert feature in message
    assert "Windows" in message
    assert not re.search(r"\. \w", message)
    assert sorted(tmp_path.iterdir()) == sorted(before)
    assert {file: file.read_bytes() for file in before} == before
