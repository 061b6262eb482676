"""Three members start from a zoo.cfg for Apache ZooKeeper 3.8, in which only ports and directories differ.

The file is the distribution's sample with its comments, plus the usual lines for an ensemble. The test also
checks the log messages about it, so that an operator has to read only what matters.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest
import trio
from kazoo.client import KazooClient

from tests.support.ensemble.processes import POLL_SECONDS, TEST_SECONDS
from tests.support.extent import nightly_only
from tests.support.servers import HOST, Implementation, ServerProcess, free_port, serves
from tests.support.waiting import WAIT_SECONDS, time_limit, until

SAMPLE = """\
# The number of milliseconds of each tick
tickTime=2000
# The number of ticks that the initial
# synchronization phase can take
initLimit=10
# The number of ticks that can pass between
# sending a request and getting an acknowledgement
syncLimit=5
# the directory where the snapshot is stored.
# do not use /tmp for storage, /tmp here is just
# example sakes.
dataDir={root}/data
# Place the dataLogDir to a separate physical disc for better performance
dataLogDir={root}/logs
# the port at which the clients will connect
{client_port}
# the maximum number of client connections.
# increase this if you need to handle more clients
maxClientCnxns=60
#
# Be sure to read the maintenance section of the
# administrator guide before turning on autopurge.
#
# https://zookeeper.apache.org/doc/current/zookeeperAdmin.html#sc_maintenance
#
# The number of snapshots to retain in dataDir
autopurge.snapRetainCount=3
# Purge task interval in hours
# Set to "0" to disable auto purge feature
autopurge.purgeInterval=1

## Metrics Providers
#
# https://prometheus.io Metrics Exporter
metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider
metricsProvider.httpHost=127.0.0.1
metricsProvider.httpPort=7000
metricsProvider.exportJvmInfo=true

# To avoid seeks ZooKeeper allocates space in the transaction log file in
# blocks of preAllocSize kilobytes.
preAllocSize=65536
snapCount=100000
forceSync=yes
leaderServes=yes
electionAlg=3
cnxTimeout=5
quorumListenOnAllIPs = {listen_on_all}
standaloneEnabled=false
reconfigEnabled=false
snapshot.trust.empty=false
4lw.commands.whitelist=stat, ruok, conf, isro, mntr, srvr
admin.enableServer=true
admin.serverPort=8080

# specify all zookeeper servers
# The first port is used by followers to connect to the leader
# The second one is used for leader election
{servers}
"""

NOTED = {
    "autopurge.purgeInterval",
    "metricsProvider.exportJvmInfo",
    "preAllocSize",
    "cnxTimeout",
}
"""Settings that coord treats differently, or not at all, and logs."""


class Ports(NamedTuple):
    peer: int
    election: int
    client: int


AllPorts = Mapping[int, Ports]
Text = Callable[[int, Path, AllPorts], str]
"""writes the zoo.cfg of the member with this id and this directory"""


def fill(root: Path, client_port: str, servers: str, *, listen_on_all: str = "false") -> str:
    return SAMPLE.format(root=root, client_port=client_port, servers=servers, listen_on_all=listen_on_all)


def lines(ports: AllPorts, form: str) -> str:
    return "\n".join(f"server.{one}=" + form.format(host=HOST, **at._asdict()) for one, at in ports.items())


def plain(one: int, root: Path, ports: AllPorts) -> str:
    return fill(root, f"clientPort={ports[one].client}", lines(ports, "{host}:{peer}:{election}"))


def with_client_ports(one: int, root: Path, ports: AllPorts) -> str:
    return fill(root, "", lines(ports, "{host}:{peer}:{election}:participant;{host}:{client}"))


def dynamic(one: int, root: Path, ports: AllPorts) -> str:
    """As ZooKeeper itself writes the two files after its first start."""
    file = root / "zoo.cfg.dynamic.100000000"
    file.write_text(lines(ports, "{host}:{peer}:{election}:participant;0.0.0.0:{client}") + "\n")
    return fill(root, "", f"dynamicConfigFile={file}")


def behind_nat(one: int, root: Path, ports: AllPorts) -> str:
    """No machine here has the address in the member's own line: others reach it there, and it listens on all
    interfaces."""
    servers = lines(ports, "{host}:{peer}:{election}")
    servers = servers.replace(f"server.{one}={HOST}", f"server.{one}=192.0.2.{one}")
    return fill(root, f"clientPort={ports[one].client}", servers, listen_on_all="true")


async def is_serving(member: ServerProcess) -> bool:
    assert not member.has_ended, member.tail()
    return await trio.to_thread.run_sync(serves, member.port)


@asynccontextmanager
async def three_members(directory: Path, text: Text) -> AsyncIterator[dict[int, ServerProcess]]:
    """Three members that serve, until the block ends."""
    ports = {member_id: Ports(free_port(), free_port(), free_port()) for member_id in (1, 2, 3)}
    members: dict[int, ServerProcess] = {}
    with ExitStack() as stack:
        for member_id in ports:
            root = directory / str(member_id)
            (root / "data").mkdir(parents=True)
            (root / "data" / "myid").write_text(f"{member_id}\n")
            member = ServerProcess(
                root, implementation=Implementation.COORD, text=text(member_id, root, ports), forked=False
            )
            member.port = ports[member_id].client
            stack.callback(member.kill)
            member.spawn()
            members[member_id] = member
        for member in members.values():
            await until(partial(is_serving, member), member.tail, interval=POLL_SECONDS)
        yield members


def write(hosts: str) -> int:
    """Create one more znode, and return how many there are."""
    zk = KazooClient(hosts, timeout=40)
    zk.start(WAIT_SECONDS)
    try:
        zk.ensure_path("/zoo")
        zk.create("/zoo/animal-", b"lion", sequence=True)
        return len(zk.get_children("/zoo"))
    finally:
        zk.stop()
        zk.close()


@pytest.mark.slow
@pytest.mark.parametrize(
    "text",
    [
        plain,
        dynamic,
        *(nightly_only(text) for text in (with_client_ports, behind_nat)),
    ],
)
async def test_an_ensemble_starts_from_a_file_that_was_written_for_zookeeper(
    tmp_path: Path, text: Text
) -> None:
    with time_limit("the end of the test", TEST_SECONDS):
        async with three_members(tmp_path, text) as members:
            for count, member in enumerate(members.values(), 1):
                assert await trio.to_thread.run_sync(write, f"{HOST}:{member.port}") == count
            for one, member in members.items():
                log = member.tail(1000)
                noted = set(re.findall(r"zoo\.cfg:\d+: (\S+): (?:accepted but|coord|there is)", log))
                assert noted == NOTED, log
                assert (tmp_path / str(one) / "logs" / "coord" / "log").is_dir()
