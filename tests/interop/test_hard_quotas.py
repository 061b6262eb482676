"""What a server with `enforceQuota` refuses. ``COORD_TEST_ZOOKEEPER=1`` runs the same requests against Apache
ZooKeeper."""

from __future__ import annotations

from pathlib import Path

from coord.errors import ErrorCode
from coord.wire.digest_ids import digest_id
from coord.wire.records import AuthPacket, CreateRequest, Op, SetDataRequest, Xid
from tests.support.rawclient import OPEN, RawClient
from tests.support.servers import ServerProcess, skip_if_server_missing

PROPERTIES = {
    "enforceQuota": "true",
    "DigestAuthenticationProvider.superDigest": digest_id("super", "secret"),
}
"""coord restricts who may change quotas that are enforced."""
FULL = ErrorCode.QUOTA_EXCEEDED
QUOTA = "/zookeeper/quota/a"


def test_hard_quotas_limit_writes(tmp_path: Path) -> None:
    skip_if_server_missing()
    with (
        ServerProcess(tmp_path / "server", properties=PROPERTIES) as server,
        RawClient.open(server.port) as zk,
    ):
        assert zk.ask(Op.AUTH, AuthPacket(0, "digest", b"super:secret").encode(), xid=Xid.AUTH).err == 0
        for path, data in (
            ("/a", b"12"),
            (QUOTA, b""),
            (f"{QUOTA}/zookeeper_limits", b"count=1,bytes=1=;byteHardLimit=5;countHardLimit=3"),
            (f"{QUOTA}/zookeeper_stats", b"count=0,bytes=0"),
        ):
            assert zk.create(path, data).err == 0
        assert zk.create("/a/b", b"345").err == 0
        assert zk.create("/a/c", b"6").err == FULL
        assert zk.set("/a", b"123", version=7).err == FULL
        assert zk.set("/a", b"1", version=7).err == ErrorCode.BAD_VERSION
        create = Op.CREATE, CreateRequest("/a/c", b"6", OPEN, 0)
        assert zk.multi_results((Op.SET_DATA, SetDataRequest("/", b"", -1)), create) == [(-1, 0), (-1, FULL)]
        assert zk.create("/a/c").err == 0
        assert zk.create("/a/d").err == FULL
        assert zk.create("/d", bytes(100)).err == 0
        assert b"count=3,bytes=5" in zk.get(f"{QUOTA}/zookeeper_stats").body
        assert (
            zk.set(f"{QUOTA}/zookeeper_limits", b"count=-1,bytes=-1=;byteHardLimit=3;countHardLimit=3").err
            == 0
        )
        assert zk.set("/a", b"1").err == FULL, "it is still too much"
        assert zk.set("/a", b"").err == 0
