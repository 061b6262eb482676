"""The console, the commands and a `Cache` name a stored znode that has an invalid path, and the remedy."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx2
import pytest

import coord
from coord.__main__ import main
from coord.recipes import Cache
from coord.testing import EmbeddedServer, embedded_server
from coord.wire.records import CreateRequest, Op, encode_multi
from tests.support.threaded_server import ThreadedServer
from tests.unit.operating.backups import a_backup, zoo_cfg
from tests.unit.state.applier import Applier

pytestmark = pytest.mark.slow

INVALID = "/users/\U00020bb7\u7530"
VALID = "/others/\u5409\u7530"
NAMED = f"the znode {INVALID} has an invalid path"
REMEDY = "with kazoo"


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """A server's data, in which a transaction from an old log has created the znode `INVALID`."""
    state = Applier()
    for path in ("/users", "/others", VALID):
        state.create(path)
    paths = ("/users/ann", INVALID, f"{INVALID}/child")
    creates = [(Op.CREATE, CreateRequest(path, b"", list(coord.OPEN_ACL), 0)) for path in paths]
    state.apply(Op.MULTI, encode_multi(creates))
    assert INVALID in state.machine.tree.nodes
    a_backup(tmp_path / "backup", state)
    assert main(["restore", str(tmp_path / "backup"), zoo_cfg(tmp_path)]) == 0
    return tmp_path / "0"


@pytest.fixture
async def server(data_dir: Path) -> AsyncIterator[EmbeddedServer]:
    async with embedded_server(data_dir=data_dir) as server:
        yield server


def test_commands_name_the_znode_but_not_an_argument(
    data_dir: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    commands = [
        "export {}",
        "ls -R {}",
        "tree {}",
        "locks {}",
        "setAcl -R {} world:anyone:cdrwa",
        "deleteall {}",
    ]
    with ThreadedServer(data_dir) as server:

        def run(*words: str) -> tuple[int, str]:
            code = main(["--server", server.address, *words])
            return code, capsys.readouterr().err

        for command in commands:
            code, error = run(*command.format("/users").split())
            assert code == 2
            assert NAMED in error
            assert REMEDY in error
            code, error = run(*command.format(INVALID).split())
            assert code == 2
            assert error.endswith(": invalid path: it must not contain the character U+20BB7\n")
            code, error = run(*command.format("/others").split())
            assert code == (1 if command.startswith("locks") else 0)  # there is no lock to find
            assert error == ""
        _, error = run("shell", "-c", "deleteall /users")
        assert NAMED in error


async def test_the_console_names_the_znode(page: httpx2.AsyncClient) -> None:
    name = INVALID.rpartition("/")[2]
    requests: list[tuple[str, str, dict[str, Any]]] = [
        ("GET", "api/search", {"params": {"text": "x"}}),
        ("GET", "api/search", {"params": {"text": "x", "data": "1"}}),
        ("POST", "api/copy", {"json": {"path": "/users", "to": "/copy"}}),
        ("POST", "api/copy", {"json": {"path": "/users", "to": "/moved", "move": True}}),
        ("DELETE", "api/znode", {"json": {"path": "/users", "below": 3}}),
        ("DELETE", "api/children", {"json": {"path": "/users", "names": [name], "below": 1}}),
        ("GET", "api/export", {"params": {"path": "/users"}}),
    ]
    for method, url, options in requests:
        answer = await page.request(method, url, **options)
        message = json.loads(answer.text.splitlines()[-1])["error"]["message"]
        assert NAMED in message, url
        assert REMEDY in message


async def test_a_client_names_the_znode_with_its_chroot(server: EmbeddedServer) -> None:
    async with coord.connect(f"{server.connect_string}/users") as zk:
        with pytest.raises(coord.BadArguments, match=f"{NAMED}.*{REMEDY}"):
            async with Cache(zk, "/"):
                pass
        with pytest.raises(coord.BadArguments, match=f"{NAMED}.*{REMEDY}"):
            await zk.delete_recursive("/")


def test_a_migration_names_the_znode_once(data_dir: Path, capsys: pytest.CaptureFixture[str]) -> None:
    directory = data_dir.parent
    assert main(["migrate", zoo_cfg(directory), "--to-zookeeper", str(directory / "back")]) == 0
    [warning] = [line for line in capsys.readouterr().out.splitlines() if "invalid path" in line]
    assert NAMED in warning
    assert REMEDY in warning
