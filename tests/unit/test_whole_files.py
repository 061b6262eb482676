"""Files that are read whole have a size limit."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import click
import pytest

from coord.cli.topics.recover import read_inventory
from coord.config.files import read_properties
from coord.config.loading import read_secret
from coord.errors import ConfigError
from coord.internal.user_files.whole_files import FileTooLarge, read_to_end, read_whole


@pytest.mark.parametrize(
    ("read", "mebibytes"),
    [(read_properties, 16), (read_secret, 16), (lambda path: read_inventory(str(path)), 1024)],
    ids=["config", "secret", "inventory"],
)
def test_a_huge_file_is_refused(tmp_path: Path, read: Callable[[Path], object], mebibytes: int) -> None:
    path = tmp_path / "huge"
    with path.open("wb") as file:
        file.truncate((mebibytes << 20) + 1)
    with pytest.raises((ConfigError, click.UsageError), match=f"huge: .*the limit is {mebibytes} MiB"):
        read(path)
    path.unlink()


def read_from_pipe(data: bytes, bytes_max: int) -> bytes:
    reading, writing = os.pipe()
    os.write(writing, data)
    os.close(writing)
    try:
        return read_to_end(reading, bytes_max)
    finally:
        os.close(reading)


def test_a_pipe_is_read_up_to_the_limit() -> None:
    assert read_from_pipe(b"abc", 3) == b"abc"
    with pytest.raises(FileTooLarge):
        read_from_pipe(b"abcd", 3)


@pytest.mark.parametrize("bytes_max", [3, 1 << 60])
def test_a_file_is_read_unchanged_without_allocating_the_limit(tmp_path: Path, bytes_max: int) -> None:
    (tmp_path / "file").write_bytes(b"a\r\n")
    assert read_whole(tmp_path / "file", bytes_max) == b"a\r\n"


def test_line_endings_do_not_change_a_secret(tmp_path: Path) -> None:
    (tmp_path / "secret").write_bytes(b"0123456789\r\nabc\rdef\xff\r\n")
    assert read_secret(tmp_path / "secret") == b"0123456789\nabc\ndef\xff"
