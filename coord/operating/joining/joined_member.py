"""The life cycle of a joined member (``coord serve --join NAME``), from its first start until it leaves.

`MemberStartup` first gets a member id and the configuration, or bootstraps an ensemble. The server then runs
together with three tasks: `Reconciler` keeps the member in the configuration, `AdvertisedAddress` tracks its
address, and `ConflictProbe` looks for a second ensemble or a cloned disk. After such a conflict, the member
is *fenced*: it serves no clients until an operator intervenes. This module also implements the commands of
the control socket (`coord init`, `coord leave`). docs/design/membership.md has the reasons.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from coord.config import Config, Member
from coord.config.loading import read_secret
from coord.config.membership import Membership
from coord.config.properties import parse
from coord.config.security_features import members_must_authenticate
from coord.errors import ConfigError, CoordError, NewConfigNoQuorum
from coord.internal.logs import fields
from coord.internal.tasks import cancel_when
from coord.operating.hooks import OperatorHooks
from coord.operating.joining.advertised_address import AdvertisedAddress, parse_advertised_address
from coord.operating.joining.bootstrap import REMINDER_SECONDS, CannotBootstrap, answering_probes
from coord.operating.joining.control_socket import INIT_SECONDS, OBSTACLE, STATUS, Commands, serve_commands
from coord.operating.joining.discovery import (
    DEFAULT_TIMINGS,
    RETRYABLE_ERRORS,
    Discovery,
    JoinTimings,
    non_member_info,
    parse_join_name,
)
from coord.operating.joining.member_disk import DiskRecords, MemberDisk, open_member_disk
from coord.operating.joining.probe import Conflict, ConflictProbe
from coord.operating.joining.reconcile import Reconciler
from coord.operating.joining.startup import MemberStartup, read_membership
from coord.operating.joining.stateful_set import surplus_members
from coord.operating.joining.stopped_port import report_stop
from coord.server.environment import Environment
from coord.server.server import ServerHooks
from coord.server.startup.log_volume import LogVolumeWaiter
from coord.server.supervisor import Supervisor
from coord.storage.files import StorageFailed
from coord.storage.metadata_files import COORD_DIR

if TYPE_CHECKING:
    from coord.client.client import Client
    from coord.server.server import Server

log = logging.getLogger("coord.server")

StopCondition = Callable[[], Awaitable[object]]
"""A function that returns when the server should stop."""


class CannotLeave(CoordError):
    """The ensemble needs this member, or cannot be reconfigured now."""


class JoinedMember:
    def __init__(
        self,
        config: Config,
        discovery: Discovery,
        address: Member | None = None,
        environment: Environment | None = None,
        hooks: Callable[[], ServerHooks] = ServerHooks,
        timings: JoinTimings = DEFAULT_TIMINGS,
    ) -> None:
        """`config` has no `server.N` lines. `address` is from `--advertise`, or None to choose one
        automatically. `environment` and `hooks` are passed to the `Supervisor`."""
        self.config = config
        self._discovery = discovery
        self._explicit_address = address
        self._timings = timings
        self._create_supervisor = partial(Supervisor, environment=environment, hooks=hooks)
        self._startup: MemberStartup | None = None
        self._supervisor: Supervisor | None = None
        self._reconciler: Reconciler | None = None
        self._fenced = ""  # Why this member must not serve, or "" if it may.
        self.probe = ConflictProbe(discovery, lambda: self.server, timings)
        self._log_volume = LogVolumeWaiter()
        self._has_directory = trio.Event()
        self._removed = trio.Event()

    @property
    def server(self) -> Server | None:
        return self._supervisor.server if self._supervisor is not None else None

    def why_no_server(self) -> str:
        """Return why the server is deliberately not running, or "" if it runs or is about to."""
        if self._supervisor is None and self._startup is not None and not self._fenced:
            return self._startup.status
        return self._fenced or self._log_volume.reason

    async def drain(self) -> None:
        if self._supervisor is not None:
            await self._supervisor.drain()

    async def run(self) -> None:
        """Join the ensemble, and serve forever. Raises the errors that stop a server."""
        await self._log_volume.wait(self.config)
        with open_member_disk(self.config) as disk:
            self._has_directory.set()
            disk_id = disk.owner.disk
            address = AdvertisedAddress(
                self.config, self._discovery, disk_id, self._explicit_address, self._timings
            )
            self._startup = MemberStartup(self.config, self._discovery, address, disk, self._timings)
            self._fenced = disk.why_fenced()
            if not self._fenced:
                self.config = await self._startup.resolve_config()
        if not self._fenced:
            self._fenced = str(self._startup.conflict or await self._serve_until_conflict(disk, address))
            with suppress(StorageFailed):  # If this fails, the probe finds the conflict after a restart.
                disk.fence(self._fenced)
        await self._stay_fenced(disk, address.ports.election_port)

    async def _serve_until_conflict(self, disk: MemberDisk, address: AdvertisedAddress) -> Conflict:
        self._supervisor = self._create_supervisor(self.config)
        async with trio.open_nursery() as nursery:
            self._reconciler = Reconciler(
                self.config, self._discovery, lambda: self.server, disk, self._timings, address
            )
            nursery.start_soon(self._reconcile, self._reconciler)
            nursery.start_soon(address.track, self.probe.next_results, lambda: self.server)
            nursery.start_soon(self._supervisor.run)
            conflict = await self.probe.run()
            nursery.cancel_scope.cancel()
        return conflict

    async def _stay_fenced(self, disk: MemberDisk, port: int) -> None:
        """Serve no clients, but keep answering handshakes, so that the rival reports the conflict, too. The
        process stays alive, so that `/ready` can give the reason."""
        reason = self._fenced
        remedy = disk.how_to_recover()
        self._fenced = f"this member has stopped serving: {reason}; {remedy}"
        own_info = non_member_info(disk.owner.disk, self.probe.ensemble or disk.owner.ensemble)
        own_info = replace(own_info, join=str(self._discovery))
        async with answering_probes(self.config, port, lambda: own_info), trio.open_nursery() as nursery:
            nursery.start_soon(report_stop, self.config, reason)
            while True:
                log.error("this member has stopped serving", extra=fields(reason=reason, remedy=remedy))
                await trio.sleep(REMINDER_SECONDS)

    async def _reconcile(self, reconciler: Reconciler) -> None:
        await reconciler.run()
        log.warning("this member was removed from the ensemble and is shutting down")
        self._removed.set()

    async def serve(self, serve: Callable[[StopCondition], Awaitable[None]], until: StopCondition) -> None:
        """Run this member through `serve`, and handle commands, until `until` returns or it is removed."""

        async def until_either() -> None:
            async with trio.open_nursery() as nursery:
                for condition in (until, self._until_removed):
                    nursery.start_soon(cancel_when, condition, nursery.cancel_scope)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._serve_commands)
            await serve(until_either)
            nursery.cancel_scope.cancel()

    async def _serve_commands(self) -> None:
        await self._has_directory.wait()  # Until then, another server may own the directory.
        assert self.config.data_dir is not None
        commands: Commands = {
            "init": self.bootstrap,
            "leave": self.leave,
            "remove": self.remove,
            "scale": self.scale_down,
            STATUS: self.status,
            OBSTACLE: self.obstacle,
        }
        await serve_commands(self.config.data_dir / COORD_DIR, commands)

    async def _until_removed(self) -> None:
        await self._removed.wait()
        await self.drain()

    # -- commands (see `control_socket`) -------------------------------------------------------------

    async def bootstrap(self, expect: int = 1, seconds: float = INIT_SECONDS, force: int = False) -> str:
        """`coord init`: wait until the ensemble has committed a write, and return a remark for the operator.
        Raises `CoordError`."""
        assert self._startup is not None
        remark = None
        with trio.move_on_after(seconds):
            remark = await self._startup.bootstrap(expect, force=bool(force))
            while True:
                if await self._commit_a_write():
                    return remark
                await trio.sleep(self._timings.poll_interval)
        if remark is None:
            reason = self._startup.obstacle or "the other servers were still being probed"
            raise CannotBootstrap(f"no ensemble was bootstrapped within {seconds:g} seconds: {reason}")
        raise CannotBootstrap(
            f"this server belongs to an ensemble, but no write was committed within {seconds:g} seconds: see "
            "the server's log, and repeat the command"
        )

    async def _commit_a_write(self) -> bool:
        if self._fenced:
            raise CannotBootstrap(self._fenced)
        server = self.server
        if server is not None and server.has_recovered and server.replica.serving:
            with suppress(*RETRYABLE_ERRORS):
                async with await self._client(server) as zk:
                    records = await DiskRecords.read(zk)
                    await records.add_ensemble(server.replica.machine.ensemble, always_write=True)
                    return True
        return False

    async def _client(self, server: Server) -> AbstractAsyncContextManager[Client]:
        """Return a super user's client of this member's ensemble. Raises `ConnectionLost`."""
        members = server.replica.members
        probed = await self._discovery.probe_ensemble(members)
        return self._discovery.client(probed.members, members.peer_info)

    async def status(self) -> str:
        """For the health check: return what the server waits for. Raises `Conflict` if it is fenced."""
        if self._fenced:
            raise Conflict(self._fenced)
        return self.why_no_server()

    async def obstacle(self) -> str:
        """For `coord init`: return why no ensemble has been bootstrapped yet, or "" if that is not known."""
        return self._startup.obstacle if self._startup is not None else ""

    async def leave(self) -> str:
        """`coord leave`: remove this member. Return the new configuration. Raises `CoordError`."""
        return await self._remove(self.config.my_id, forget=False)

    async def remove(self, member: int, forget: int = False) -> str:
        """`coord leave --member`: remove another member, and with `forget` free its id for another disk.
        Return the new configuration. Raises `CoordError`."""
        if member == self.config.my_id:
            raise CannotLeave(
                f"expected the id of another member, got this server's own ({member}): to remove this "
                "server, run `coord leave` without --member"
            )
        return await self._remove(member, forget=bool(forget))

    async def scale_down(self, replicas: int) -> str:
        """`coord leave --if-scaled-down`: remove the members of all terminating Kubernetes pods in one
        change, so that they can stop in any order. Return the new configuration. Raises `CoordError`."""
        me = self.config.my_id

        def surplus(membership: Membership) -> set[int]:
            return surplus_members({**membership.members, me: self.config.own_line}, me, replicas)

        def is_done(membership: Membership) -> bool:
            return bool(membership.members) and surplus(membership).isdisjoint(membership.members)

        async def remove_surplus(zk: Client) -> None:
            membership = await read_membership(zk)
            if membership.voters <= surplus(membership):
                raise NewConfigNoQuorum("none of the remaining pods votes")
            if leaving := sorted(surplus(membership) & membership.members.keys()):
                await zk.reconfig(None, ",".join(map(str, leaving)), None, membership.version)

        if self._reconciler is not None and surplus(Membership()):
            self._reconciler.expect_removal()  # A member that is still joining must not add itself later.
        return await self._retry_removal(remove_surplus, "the surplus members", is_done)

    async def _remove(self, member: int, *, forget: bool) -> str:
        is_known = member == self.config.my_id

        async def remove_member(zk: Client) -> None:
            nonlocal is_known
            membership = await read_membership(zk)
            records = await DiskRecords.read(zk)
            is_known = is_known or member in membership.members or member in records
            if not is_known:
                ids = ", ".join(map(str, sorted(membership.members)))
                raise CannotLeave(f"expected the id of a member ({ids}), got {member}")
            await self._reconfigure_without(member, membership, zk)
            if forget:
                await records.forget(member)

        return await self._retry_removal(remove_member, f"member {member}")

    async def _retry_removal(
        self,
        remove: Callable[[Client], Awaitable[None]],
        description: str,
        is_done: Callable[[Membership], bool] = lambda _: False,
    ) -> str:
        """Repeat `remove` until it succeeds, or until this member has committed a configuration that
        satisfies `is_done` (the other members may have stopped by then). Return the new configuration. Raises
        `CoordError`."""
        server = self.server
        if server is None or not server.has_recovered:  # It has not loaded its data yet.
            raise CannotLeave(self._fenced or "this server belongs to no ensemble yet")
        reason = "no member answers"
        with trio.move_on_after(self._timings.leave_timeout):
            while True:
                logged = server.replica.members.current
                if is_done(logged) and str(logged) == server.replica.machine.members:  # It is committed.
                    return str(logged)
                try:
                    async with await self._client(server) as zk:
                        await remove(zk)
                        return str(await read_membership(zk))
                except RETRYABLE_ERRORS as error:
                    reason = str(error) or "the ensemble does not answer"
                await trio.sleep(self._timings.retry_interval)
        raise CannotLeave(
            f"{description} cannot be removed now: {reason}. A majority of the voters must run, before and "
            "after the change. If the majority is lost for good, use `coord salvage`"
        )

    async def _reconfigure_without(self, member: int, membership: Membership, zk: Client) -> None:
        if member not in membership.members:
            return
        if membership.voters <= {member}:
            raise CannotLeave(
                f"member {member} is the only voter and cannot be removed: to shut down the ensemble, "
                "stop that member"
            )
        if member == self.config.my_id:
            assert self._reconciler is not None
            self._reconciler.expect_removal()
        await zk.reconfig(leaving=str(member))


def create_joined_member(
    config: Config,
    file: Path | None,
    name: str,
    advertise: str | None = None,
    secret: Path | None = None,
    environment: Environment | None = None,
) -> JoinedMember:
    """Validate the arguments of ``coord serve --join``, and create the member. `config` was read from
    `file`, or has the defaults if `file` is None. Raises `ConfigError`."""
    if config.members:
        raise ConfigError(
            f"{file}: server lines cannot be used with --join; remove them, or start without --join"
        )
    if config.readers:
        raise ConfigError(f"{file}: readers: cannot be used with --join")
    if secret is not None:
        if config.member_secret is not None:
            raise ConfigError(
                f"{file}: memberSecretFile: --secret specifies a different file; use only one of them"
            )
        config = replace(config, member_secret=read_secret(secret))
    if not members_must_authenticate(config):
        raise ConfigError("--join requires a shared secret: pass --secret FILE, or set memberSecretFile")
    address = parse_advertised_address(advertise) if advertise else None
    if file is None:  # Without a zoo.cfg, `--advertise` also sets the client address to listen on.
        host, port = (
            address.client_address if address and address.client_address else ("", config.client_port)
        )
        config = replace(config, client_port_address=host or config.client_port_address, client_port=port)
    elif address and address.client_address and not _names_client_port(config):
        _warn_if_port_differs(address.client_address[1], config.client_port, file)
    return JoinedMember(config, Discovery(config, parse_join_name(name)), address, environment, OperatorHooks)


def _warn_if_port_differs(advertised: int, default: int, file: Path) -> None:
    """The server keeps its default port, because a proxy or NAT may forward the advertised port to it."""
    if advertised != default:
        log.warning(
            "the client port of --advertise is not the port on which this server listens",
            extra=fields(
                advertised=advertised,
                listening=default,
                remedy=f"set clientPort={advertised} in {file}, or clientPort={default} if you forward it",
            ),
        )


def _names_client_port(config: Config) -> bool:
    """Return whether zoo.cfg chooses the port for clients."""
    return config.secure_client_port >= 0 or any(line.key == "clientPort" for line in parse(config.text))
