"""The soak test's ensemble, of coord or Apache ZooKeeper, with followers that can be partitioned.

For coord, a `MemberProxy` identifies the calling member from its first message. For ZooKeeper, each pair of
members has its own TCP proxy.
"""

from __future__ import annotations

from pathlib import Path

from tests.robustness.recipe_soak.tcp_proxy import HOST, TcpProxy
from tests.support.ensemble.member_proxy import MemberProxy
from tests.support.ensemble.processes import EnsembleProcesses
from tests.support.servers import Implementation, ServerProcess, free_ports

SIZE = 3
CONFIG = {"tickTime": "1000", "minSessionTimeout": "2000", "initLimit": "10", "syncLimit": "5"}
"""Short, so that a failed leader is detected, and a dead contender's session expires, within a few
seconds."""


class ProxyMesh(MemberProxy):
    """A TCP proxy from each follower to each possible leader."""

    def __init__(self) -> None:
        super().__init__()
        self._proxies: dict[tuple[int, int], TcpProxy] = {}

    async def connect(self, follower: int, leader: int, port: int) -> int:
        """Return the port at which `follower` reaches `leader`."""
        assert self._nursery is not None
        tcp_proxy = self._proxies[follower, leader] = TcpProxy(port)
        await self._nursery.start(tcp_proxy.run)
        return tcp_proxy.port

    def cut(self, source: int, target: int) -> None:
        """Cut the connections in both directions."""
        self._proxies[source, target].cut()
        self._proxies[target, source].cut()

    def heal(self) -> None:
        for tcp_proxy in self._proxies.values():
            tcp_proxy.heal()


class ZooKeeperProcesses(EnsembleProcesses):
    """Members of Apache ZooKeeper. They can still vote when they are cut off, because only the connections
    between the leader and its followers are held up."""

    async def _configure(self) -> None:
        mesh = self.proxy = ProxyMesh()
        await self._stack.enter_async_context(mesh.running())
        leading, voting = (dict(zip(self.ids, free_ports(len(self.ids)), strict=True)) for _ in range(2))
        for member in self.ids:
            server = ServerProcess(
                self.directory / str(member), self._extra, implementation=Implementation.ZOOKEEPER
            )
            for other in self.ids:
                port = (
                    leading[other] if member == other else await mesh.connect(member, other, leading[other])
                )
                server.config[f"server.{other}"] = f"{HOST}:{port}:{voting[other]}"
            self._servers[member] = server
            self._write_id(member)


def members(implementation: Implementation, directory: Path) -> EnsembleProcesses:
    if implementation is Implementation.ZOOKEEPER:
        return ZooKeeperProcesses(directory, SIZE, CONFIG)
    return EnsembleProcesses(directory, SIZE, CONFIG, proxied=True)
