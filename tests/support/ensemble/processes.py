"""An ensemble of real server processes on 127.0.0.1, with fault injection.

Synopsis::

    async with EnsembleProcesses(tmp_path, 3) as ensemble:
        leader = await ensemble.leader()
        ensemble.kill(leader)
        await ensemble.leader()  # among the remaining members
        ensemble.spawn(leader)
        await ensemble.until_all_serve()

Disks can hang, be slow or fail (see `faulty_disk`). With `proxied`, members reach each other through a
`MemberProxy`, which can block or delay their messages. `spares` are additional servers that no member's
zoo.cfg lists: they follow without a vote until `change_members` adds them. Each server logs to
``N/server.log``. With `named`, members list each other by host names, whose lookups can fail or hang.
With `exhausted_limit`, other programs leave each member no spare memory under that limit. `launchers` has
the words that precede a member's command, for example to start it in a cgroup.

A silent member is considered failed after half a `tickTime`, and a silent session after its timeout. Both are
long here, so that a busy machine triggers neither. Tests that wait for these timeouts pass
`FAST_FAILURE_DETECTION`.
"""

from __future__ import annotations

import errno
import secrets
import shutil
import sys
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import trio

import coord
from coord.wire.server_status import parse_status
from tests.support.ensemble import faulty_disk
from tests.support.ensemble.encryption import Encryption
from tests.support.ensemble.member_proxy import MemberProxy
from tests.support.extent import NIGHTLY
from tests.support.servers import HOST, Implementation, ServerProcess, free_port, own_host
from tests.support.waiting import WAIT_SECONDS, time_limit, until

TEST_SECONDS = 600 if NIGHTLY else 170
"""The limit for a whole test. It is below pytest's timeout, so that the processes are still cleaned up."""
POLL_SECONDS = 0.05
"""Each poll opens a connection to every member, which takes CPU time from the members that are starting."""
ANSWER_SECONDS = 10.0
SLOW_FAILURE_DETECTION = {"tickTime": "3000", "minSessionTimeout": "60000"}
FAST_FAILURE_DETECTION = {"tickTime": "2000", "minSessionTimeout": "4000"}


def longer(items: Sized, length: int) -> bool:
    """Whether there are more than `length`; for `until`."""
    return len(items) > length


def _only_leader(modes: Mapping[int, str]) -> int | None:
    leaders = [member for member, mode in modes.items() if mode == "leader"]
    return leaders[0] if len(leaders) == 1 else None


class Member(ServerProcess):
    """coord's server, on a disk that can fail."""

    FORKABLE_COMMAND = (sys.executable, "-P", faulty_disk.__file__)
    launcher: Sequence[str] = ()

    def _command(self) -> list[str]:
        *_, config = super()._command()
        return [*self.launcher, *self.FORKABLE_COMMAND, config]


class EnsembleProcesses:
    """Members 1 to `size`, then the spares; `config` is added to their zoo.cfg. They are started on entering,
    and killed at the end."""

    def __init__(
        self,
        directory: Path,
        size: int = 3,
        config: Mapping[str, str] | None = None,
        *,
        proxied: bool = False,
        named: bool = False,
        spares: int = 0,
        encryption: Encryption | None = None,
        exhausted_limit: int = 0,
        launchers: Mapping[int, Sequence[str]] | None = None,
    ) -> None:
        self.directory = directory
        self.ids = list(range(1, size + spares + 1))  # including the spares
        self.initial_members = self.ids[:size]
        self._addresses: dict[int, str] = {}
        self.proxy = MemberProxy()
        self._proxied = proxied
        self._named = named
        self._exhausted_limit = exhausted_limit
        self._launchers = launchers or {}
        self._extra = {**(config or {}), **(encryption.config if encryption else {})}
        self.encryption = encryption
        self._servers: dict[int, ServerProcess] = {}
        self._paused: set[int] = set()
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        try:
            await self._configure()
            self.spawn(*self.initial_members)
            await self.until_all_serve()
            if self.ids != self.initial_members:
                self.revive()
                await self.until_all_serve()
        except BaseException:
            await self.__aexit__(None, None, None)
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self.kill(*self.running)
        finally:
            await self._stack.aclose()

    async def _configure(self) -> None:
        config = {**SLOW_FAILURE_DETECTION, "initLimit": "10", "syncLimit": "5", **self._extra}
        if self._proxied:
            await self._stack.enter_async_context(self.proxy.running())
            config["memberSecretFile"] = str(self._write_secret())
        if "observerMasterPort" in config:  # each listens at a host of its own, but connects from `HOST`
            config["ssl.quorum.clientHostnameVerification"] = "false"
        listen_addresses = {}
        for member in self.ids:
            self._servers[member] = self._create_member(member, config)
            ports = free_port(), free_port()
            # All listen on the same `observerMasterPort`, so each needs an address of its own.
            host = own_host(member) if "observerMasterPort" in config else HOST
            listen_addresses[member] = self._addresses[member] = f"{host}:{ports[0]}:{ports[1]}"
            if self._proxied:
                # It listens on all interfaces, so the others know its address (and it needs a secret).
                listen_addresses[member] = listen_addresses[member].replace(HOST, "0.0.0.0")
                self._addresses[member] = await self.proxy.add_member(member, *ports)
            self._write_id(member)
            if self._named:
                address, _, listed_ports = self._addresses[member].partition(":")
                self._addresses[member] = f"{faulty_disk.name_of(member, address)}:{listed_ports}"
                if not self._proxied:
                    listen_addresses[member] = self._addresses[member]
        self._set_lookup_fault("")
        for member, server in self._servers.items():
            others = {f"server.{other}": self._addresses[other] for other in self.initial_members}
            server.config |= {**others, f"server.{member}": listen_addresses[member]}

    def _create_member(self, member: int, config: Mapping[str, str]) -> ServerProcess:
        server = Member(self.directory / str(member), config, implementation=Implementation.COORD)
        server.launcher = self._launchers.get(member, ())
        if self._exhausted_limit:
            (server.directory / faulty_disk.MEMORY).write_text(str(self._exhausted_limit))
        return server

    def _write_secret(self) -> Path:
        file = self.directory / "secret"
        self.directory.mkdir(parents=True, exist_ok=True)
        file.touch(0o600)
        file.write_text(secrets.token_hex())
        return file

    def _write_id(self, member: int) -> None:
        data = self.data_directory(member)
        data.mkdir(parents=True, exist_ok=True)
        (data / "myid").write_text(f"{member}\n")

    # -- addresses and files --------------------------------------------------------------------------

    def data_directory(self, member: int) -> Path:
        return self.directory / str(member) / "data"

    def port(self, member: int) -> int:
        return self._servers[member].port

    def hosts(self, *ids: int) -> str:
        """The connection string of these members, or of all."""
        return ",".join(self._servers[member].hosts for member in ids or self.ids)

    def connect(self, *ids: int, **options: Any) -> coord.Client:
        """A client of these members, or of all."""
        tls = self.encryption.client if self.encryption else None
        return coord.connect(self.hosts(*ids), tls=tls, **options)

    def server_line(self, member: int, role: str) -> str:
        """Return the member's server line, in the format of `Client.reconfig`."""
        return f"server.{member}={self._addresses[member]}:{role};{self._servers[member].hosts}"

    def epochs(self, member: int) -> str:
        """Return the contents of the member's file ``epochs``."""
        return (self.data_directory(member) / "coord" / "epochs").read_text()

    @property
    def running(self) -> list[int]:
        """The members that have a process, including paused ones."""
        return [member for member, server in self._servers.items() if server.process is not None]

    @property
    def awake(self) -> list[int]:
        return [member for member in self.running if member not in self._paused]

    def followers(self, leader: int) -> list[int]:
        return [member for member in self.running if member != leader]

    def process_id(self, member: int) -> int:
        return self._servers[member].pid

    def log(self, member: int, lines: int = 40) -> str:
        return self._servers[member].tail(lines)

    # -- faults and changes ---------------------------------------------------------------------------

    def spawn(self, *ids: int) -> None:
        """Start the processes without waiting."""
        for member in ids:
            self._servers[member].spawn()

    def kill(self, *ids: int) -> None:
        """Send SIGKILL, and return when the processes have ended. Raises `AssertionError` if one had already
        ended by itself."""
        ended = {member: self._servers[member].kill() for member in ids}
        self._paused -= set(ids)
        crashed = {member: status for member, status in ended.items() if status not in (-9, 0)}
        assert not crashed, f"ended by themselves: {crashed}\n" + "\n".join(map(self.log, crashed))

    async def stop(self, member: int) -> int:
        """Send SIGTERM, and return the exit status."""
        self.resume(member)
        return await trio.to_thread.run_sync(self._servers[member].stop)

    def pause(self, member: int) -> None:
        self._servers[member].pause()
        self._paused.add(member)

    def resume(self, *ids: int) -> None:
        for member in ids:
            if member in self._paused:
                self._servers[member].resume()
                self._paused.discard(member)

    def hang_disk(self, member: int) -> None:
        """Writes and syncs block from now on; none fails."""
        self._set_disk_fault(member, "hang")

    def slow_down_disk(self, member: int, seconds: float) -> None:
        """Each sync takes this much longer."""
        self._set_disk_fault(member, f"slow {seconds}")

    def fail_disk(self, member: int, error: int = errno.EIO) -> None:
        """Each write and each sync fails. The member leaves at the next one."""
        self._set_disk_fault(member, f"fail {error}")

    def heal_disk(self, member: int) -> None:
        self._disk_file(member).unlink(missing_ok=True)

    def _set_disk_fault(self, member: int, fault: str) -> None:
        self._disk_file(member).write_text(fault)

    def _disk_file(self, member: int) -> Path:
        return self.directory / str(member) / faulty_disk.DISK

    def fail_lookups(self) -> None:
        """Every lookup of a member's name fails at once. The ensemble must be `named`."""
        assert self._named
        self._set_lookup_fault("fail")

    def hang_lookups(self) -> None:
        """Every lookup of a member's name blocks until `revive`. The ensemble must be `named`."""
        assert self._named
        self._set_lookup_fault("hang")

    def _set_lookup_fault(self, fault: str) -> None:
        if self._named:
            for member in self.ids:
                (self.directory / str(member) / faulty_disk.NAMES).write_text(fault)

    def wipe(self, member: int, *, new_machine: bool = False) -> None:
        """Delete the member's data, except for its id and zoo.cfg. With `new_machine`, also delete the member
        list that it has saved next to zoo.cfg."""
        assert member not in self.running
        if new_machine:
            (self.directory / str(member) / "zoo.cfg.members").unlink(missing_ok=True)
        shutil.rmtree(self.data_directory(member))
        self._write_id(member)

    @contextmanager
    def paused(self, member: int) -> Iterator[None]:
        self.pause(member)
        try:
            yield
        finally:
            self.resume(member)

    def revive(self) -> None:
        """End all faults: all members run, on healthy disks, and are connected."""
        self.proxy.heal()
        self._set_lookup_fault("")
        for member in self.ids:
            self.heal_disk(member)
        self.resume(*self._paused.copy())
        self.spawn(*(member for member in self.ids if member not in self.running))

    async def change_members(self, zk: coord.Client, roles: Mapping[int, str]) -> None:
        """Change the members and their roles. Repeats the request until it is done: new voters must catch up
        first, and connections may be lost."""
        joining = ",".join(self.server_line(member, role) for member, role in roles.items())
        leaving = ",".join(str(member) for member in self.ids if member not in roles)

        async def is_accepted() -> bool:
            with suppress(
                coord.NewConfigNoQuorum, coord.ReconfigInProgress, coord.ConnectionLost, coord.SessionExpired
            ):
                await zk.reconfig(joining, leaving)
                return True
            return False

        await self._poll(is_accepted, lambda: f"the reconfiguration to {roles}", TEST_SECONDS)

    # -- queries and waits ----------------------------------------------------------------------------

    async def until(
        self, condition: Callable[[], object], what: str = "the condition", seconds: float = WAIT_SECONDS
    ) -> None:
        """`tests.support.waiting.until`, with the members' logs in the failure message."""
        await until(condition, lambda: f"{what}\n{self._logs()}", timeout=seconds)

    async def _poll(self, condition: Callable[[], object], what: Callable[[], str], seconds: float) -> Any:
        """Like `until`, for a condition that queries the members."""
        return await until(
            condition, lambda: f"{what()}\n{self._logs()}", timeout=seconds, interval=POLL_SECONDS
        )

    async def modes(self, ids: Iterable[int] | None = None) -> dict[int, str]:
        """Return each member's mode according to srvr, ``waiting`` without a leader, or ``silent``."""
        modes: dict[int, str] = {}

        async def ask(member: int) -> None:
            modes[member] = parse_status(await self.srvr(member)).mode

        async with trio.open_nursery() as nursery:
            for member in self.awake if ids is None else ids:
                nursery.start_soon(ask, member)
        return modes

    async def leader(
        self, among: Collection[int] | None = None, *, apart_from: int = 0, seconds: float = WAIT_SECONDS
    ) -> int:
        """Wait until one of the awake members says that it leads, and return it."""
        ids = [member for member in (self.awake if among is None else among) if member != apart_from]

        async def find() -> int | None:
            return _only_leader(await self.modes(ids))

        return await self._poll(find, lambda: f"a leader among {ids}", seconds)

    async def until_all_serve(self, seconds: float = WAIT_SECONDS) -> int:
        """Wait until all awake members lead or follow, with or without a vote. Return the leader."""
        modes: dict[int, str] = {}

        async def find() -> int | None:
            nonlocal modes
            ended = [member for member in self.awake if self._servers[member].has_ended]
            assert not ended, f"{ended} ended by themselves\n{self._logs()}"
            modes = await self.modes()
            return _only_leader(modes) if set(modes.values()) <= {"leader", "follower", "observer"} else None

        return await self._poll(find, lambda: f"all members serve; their modes are {modes}", seconds)

    async def until_gone(self, member: int, seconds: float = WAIT_SECONDS) -> None:
        """Wait until the member answers no more, whether or not its process has ended."""

        async def is_gone() -> bool:
            return not await self.srvr(member)

        await self._poll(is_gone, lambda: f"member {member} stops answering", seconds)

    async def zxid(self, member: int) -> int:
        """The last zxid that the member has applied; -1 if it does not answer."""
        zxid = parse_status(await self.srvr(member)).zxid
        return -1 if zxid is None else zxid

    async def srvr(self, member: int) -> str:
        """The answer to srvr; "" if there is none."""
        answer = b""
        try:
            with trio.fail_after(ANSWER_SECONDS):
                async with await trio.open_tcp_stream(HOST, self.port(member)) as stream:
                    await stream.send_all(b"srvr")
                    async for piece in stream:
                        answer += piece
        except (OSError, trio.BrokenResourceError, trio.TooSlowError):
            return ""
        return answer.decode("ascii", "replace")

    async def until_equal(self, seconds: float = WAIT_SECONDS) -> None:
        """Wait until all awake members have applied the same entries."""
        zxids: set[int] = set()

        async def are_equal() -> bool:
            nonlocal zxids
            zxids = {await self.zxid(member) for member in self.awake}
            return len(zxids) == 1 and -1 not in zxids

        await self._poll(are_equal, lambda: f"all members have the same zxid; they have {zxids}", seconds)

    def _logs(self) -> str:
        return "\n".join(f"--- member {member}\n{self.log(member, 12)}" for member in self.ids)


@asynccontextmanager
async def three_members(
    directory: Path, *, proxied: bool = False, **config: str
) -> AsyncIterator[EnsembleProcesses]:
    """Three members for a test; `config` is added to their zoo.cfg."""
    with time_limit("the end of the test", TEST_SECONDS):
        async with EnsembleProcesses(directory, 3, config, proxied=proxied) as ensemble:
            yield ensemble
