"""Tests how the earlier versions of a znode are found in a server's files, and who may see them."""

from __future__ import annotations

from pathlib import Path

import pytest

import coord
from coord import CREATOR_ACL, OPEN_ACL, Id
from coord.operating.backups.archive_reader import find_files
from coord.operating.backups.znode_history import versions_of
from coord.testing import embedded_server
from coord.wire.digest_ids import digest_id
from coord.wire.log_entry import Identities

ANN: Identities = (Id("digest", digest_id("ann", "secret")),)


def told(directory: Path, path: str, identities: Identities = ()) -> list[bytes | None]:
    return [version.data for version in versions_of(find_files(directory), path, identities)]


@pytest.mark.slow
@pytest.mark.parametrize("snap_count", [100_000, 3])
async def test_the_newest_version_comes_first(tmp_path: Path, snap_count: int) -> None:
    """Each version appears once and names its writer, regardless of how often snapshots are taken."""
    settings = {"snap_count": snap_count, "autopurge_snap_retain_count": 100}
    async with (
        embedded_server(data_dir=tmp_path, **settings) as server,
        coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as zk,
    ):
        await zk.create("/a", b"0")
        for number in range(1, 12):
            await zk.set("/a", str(number).encode())
            with pytest.raises(coord.BadVersion):
                await zk.set("/a", b"refused", version=100)
        await zk.delete("/a")
        await zk.create("/a", b"new")
    versions = list(versions_of(find_files(tmp_path), "/a", ()))
    expected = [b"new", None, *(str(number).encode() for number in range(11, -1, -1))]
    assert [version.data for version in versions] == expected
    assert [version.number for version in versions[2:]] == list(range(11, -1, -1))
    assert all("ann" in version.who for version in versions)


async def test_acls_hide_versions(tmp_path: Path) -> None:
    async with (
        embedded_server(data_dir=tmp_path) as server,
        coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as zk,
    ):
        await zk.create("/closed_later", b"secret")
        await zk.set_acl("/closed_later", CREATOR_ACL)
        await zk.create("/opened_later", b"secret", acl=CREATOR_ACL)
        await zk.set("/opened_later", b"public")
        await zk.set_acl("/opened_later", OPEN_ACL)
        await zk.create("/deleted", b"secret", acl=CREATOR_ACL)
        await zk.delete("/deleted")
    assert told(tmp_path, "/closed_later") == []
    assert told(tmp_path, "/closed_later", ANN) == [b"secret"]
    assert told(tmp_path, "/opened_later") == [b"public"]
    assert told(tmp_path, "/opened_later", ANN) == [b"public", b"secret"]
    assert told(tmp_path, "/deleted") == []
    assert told(tmp_path, "/deleted", ANN) == [None, b"secret"]


async def test_hashes_of_passwords_are_for_those_who_may_change_them(tmp_path: Path) -> None:
    async with (
        embedded_server(data_dir=tmp_path) as server,
        coord.connect(server.connect_string, auth=[("digest", "ann:secret")]) as zk,
    ):
        await zk.create("/a", acl=[*CREATOR_ACL, *coord.READ_ACL])
    (version,) = versions_of(find_files(tmp_path), "/a", ())
    assert [entry["id"] for entry in version.json(())["acl"]] == ["ann:x", "anyone"]
    assert [entry["id"] for entry in version.json(ANN)["acl"]] == [ANN[0].id, "anyone"]
