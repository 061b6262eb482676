"""A server that was started with --join and is not a member yet. It waits for an ensemble, or bootstraps one.

While it waits, it probes all servers at the --join name and answers their probes. A probe is a member
handshake, in which each side reports its ensemble. `coord init` makes the server bootstrap a new ensemble,
but only if the probes show that no other server has data or is bootstrapping, too.
"""

from __future__ import annotations

import errno
import logging
import os
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from math import inf
from typing import Final

import trio

from coord.config import Config
from coord.errors import CoordError
from coord.internal.listening import listen
from coord.internal.logs import fields
from coord.operating.joining.control_socket import ALREADY_BOOTSTRAPPED
from coord.operating.joining.discovery import (
    Discovery,
    JoinTimings,
    ProbeResponse,
    ProbeResults,
    non_member_info,
)
from coord.replica.log_throttle import LogThrottle
from coord.replica.members.divergence import how_to_compare
from coord.replica.members.peer_info import OwnPeerInfo, PeerInfo, PeerRejected
from coord.server.network.handshake import UNKNOWN_ID, Identity, Purpose, accept_handshake
from coord.server.network.member_tls import MemberTls
from coord.wire.tokens import HOW_TO_KEEP_TOKENS

log = logging.getLogger("coord.server")

BOOTSTRAPPING: Final = "is being founded"
HAS_DATA: Final = "is to be founded with data"
"""A waiting server sends one of these two texts in place of an ensemble id. They are part of the protocol."""
REMINDER_SECONDS: Final = 60.0
_NO_SERVER: Final = os.strerror(errno.ECONNREFUSED)
"""The reason in `ProbeResults.unreachable` if the host is up, but no server is listening."""


class CannotBootstrap(CoordError):
    """The bootstrap is refused or has timed out, usually because an ensemble exists or may exist."""


@asynccontextmanager
async def answering_probes(config: Config, port: int, own_info: OwnPeerInfo) -> AsyncIterator[None]:
    """Answer probes as a non-member during the block. Raises `OSError` if the port is in use."""
    me = Identity(UNKNOWN_ID, config.member_secret)
    tls = MemberTls(config, trio.current_time)

    async def handle(stream: trio.SocketStream) -> None:
        try:
            secured = await tls.accept(stream)
            await accept_handshake(
                secured,
                me,
                Purpose.ELECTION,
                (),
                own_info,
                rejection=tls.rejection_reason(secured),
                allow_clients=True,
            )
        except (PeerRejected, OSError) as error:
            log.debug("rejected a connection on a member port", extra=fields(reason=error))
        finally:
            await trio.aclose_forcefully(stream)

    listener = trio.SocketListener(trio.socket.from_stdlib_socket(listen("0.0.0.0", port)))
    async with listener, trio.open_nursery() as nursery:
        nursery.start_soon(partial(trio.serve_listeners, handle, [listener]))
        yield
        nursery.cancel_scope.cancel()


class WaitingServer:
    def __init__(
        self,
        config: Config,
        discovery: Discovery,
        disk: str,
        port: int,
        timings: JoinTimings,
        *,
        has_data: bool,
        why_no_vote: str = "",
    ) -> None:
        """`disk` is the id of its data directory, and `port` its election port. `has_data` says that it has
        the data of a standalone server. It can then bootstrap an ensemble, but joins none, because that would
        replace its data. `why_no_vote` is set if it is a member that has lost its vote."""
        self._why_no_vote = why_no_vote
        self._discovery = discovery
        self._disk = disk
        self._port = port
        self._timings = timings
        self._has_data = has_data
        self._config = config
        self._probe_info = partial(non_member_info, disk)  # It names no ensemble, so no server rejects it.
        self.status = "the server is waiting for an ensemble"
        self._is_bootstrapping = False
        self._bootstrapped = trio.Event()
        self._has_joined = False
        self._run_id = secrets.token_hex(8)  # Identifies this process. It is sent as `PeerInfo.start`.
        self._bootstrap_lock = trio.Lock()
        self._had_data: set[str] = set()
        """The addresses that last reported data or a bootstrap. Such a server may be restarting."""
        self.obstacle = ""
        """Why `bootstrap` has not returned yet."""

    def peer_info(self) -> PeerInfo:
        if self._is_bootstrapping:
            state = BOOTSTRAPPING
        elif self._has_data:
            state = HAS_DATA
        else:
            state = ""
        return replace(non_member_info(self._disk, state), start=self._run_id)

    @asynccontextmanager
    async def listening(self) -> AsyncIterator[None]:
        """Answer probes during the block, which ends when the server becomes a member."""
        async with answering_probes(self._config, self._port, self.peer_info):
            yield
            self._has_joined = True

    async def _probe(self) -> ProbeResults:
        probed = await self._discovery.probe(self._probe_info)
        for peer in probed.responses:
            if peer.info.ensemble or peer.member != UNKNOWN_ID:
                self._had_data.add(str(peer.address))
            else:
                self._had_data.discard(str(peer.address))
        return probed

    async def wait_for_ensemble(self) -> list[ProbeResponse] | None:
        """Return the members of the ensemble at the --join name as soon as there is exactly one ensemble.
        Return None if this server bootstraps one instead."""
        throttle = LogThrottle(REMINDER_SECONDS * 1000)
        while not self._bootstrapped.is_set():
            probed = self._discovery.without_outsiders(await self._probe())
            ensembles = probed.ensembles
            if len(ensembles) == 1 and not self._has_data:
                return probed.members
            why = "; ".join(f"{ensemble} at {address}" for ensemble, address in sorted(ensembles.items()))
            if len(ensembles) == 1:
                why = (
                    f"this server has data that joining the ensemble {why} would replace; "
                    f"{how_to_compare(self._config.data_dir)}. To join, move this server's data away. "
                    f"{HOW_TO_KEEP_TOKENS}"
                )
            else:
                why = f"found several ensembles: {why}" if ensembles else _why_no_ensemble(probed)
            if throttle.is_due(why, now_ms=trio.current_time() * 1000):
                can_bootstrap = not (ensembles or probed.rejected or self._why_no_vote) and probed.responses
                advice = {"to_found_one": "run coord init once"} if can_bootstrap else {}
                hint = "; run `coord init` once to bootstrap one" if can_bootstrap else ""
                if self._why_no_vote:
                    hint = f"; it has no vote because {self._why_no_vote}"
                self.status = f"the server is waiting for an ensemble at {self._discovery}{hint}"
                log.warning(
                    "waiting for an ensemble", extra=fields(behind=self._discovery, reason=why, **advice)
                )
            with trio.move_on_after(self._timings.retry_interval):
                await self._bootstrapped.wait()
        return None

    async def bootstrap(
        self, expect: int, find_address: Callable[[], Awaitable[object]], *, force: bool
    ) -> str:
        """Decide to bootstrap once the probes have shown no obstacle for `JoinTimings.bootstrap_window`, or
        wait until this server has joined an ensemble. Return a remark for the operator.

        At least `expect` servers must respond, and `force` ignores unreachable ones. `find_address` is called
        last, and raises to veto the bootstrap. The caller sets the timeout. Raises `CannotBootstrap` if
        waiting cannot help.
        """
        async with self._bootstrap_lock:
            try:
                return await self._bootstrap(expect, find_address, force=force)
            finally:
                self._is_bootstrapping = self._bootstrapped.is_set()

    async def _bootstrap(
        self, expect: int, find_address: Callable[[], Awaitable[object]], *, force: bool
    ) -> str:
        ready_at = inf
        while not (self._has_joined or self._bootstrapped.is_set()):
            # Only a probe that started after this server announced `BOOTSTRAPPING` counts. If two do so at
            # the same time, at least one therefore sees the other. The one with the lower run id continues.
            was_announced = self._is_bootstrapping
            probed = await self._probe()
            others = [peer for peer in probed.responses if peer.info.start != self._run_id]
            rivals = [peer for peer in others if peer.info.ensemble == BOOTSTRAPPING]
            obstacle = self._existing_data(probed, others) or self._missing_evidence(
                probed, expect, force=force
            )
            self._is_bootstrapping = not obstacle and all(self._run_id < rival.info.start for rival in rivals)
            if rivals:
                obstacle = obstacle or f"the server at {rivals[0].address} is bootstrapping an ensemble, too"
            if obstacle and obstacle != self.obstacle:
                log.info("coord init is waiting", extra=fields(reason=obstacle))
            self.obstacle = obstacle
            ready_at = (
                inf if obstacle else min(ready_at, trio.current_time() + self._timings.bootstrap_window)
            )
            if was_announced and trio.current_time() >= ready_at:
                await find_address()
                self._bootstrapped.set()
                unreachable = _format_reasons(probed.unreachable)
                if unreachable:
                    return f"make sure that there is no data where no server answered: {unreachable}"
                return ""
            await trio.sleep(
                self._timings.retry_interval if obstacle else self._timings.bootstrap_window / 10
            )
        return ALREADY_BOOTSTRAPPED

    def _existing_data(self, probed: ProbeResults, others: list[ProbeResponse]) -> str:
        """Describe a server that has or may have data, or return "". Raises `CannotBootstrap`."""
        if len(probed.ensembles) > 1:
            raise CannotBootstrap(f"there are several ensembles already: {_format_reasons(probed.ensembles)}")
        for address, reason in probed.rejected.items():
            if "memberSecretFile" in reason:
                raise CannotBootstrap(
                    f"the server at {address} may have data, and the handshake fails: {reason}"
                )
        if probed.members and not self._has_data:
            return f"this server has not yet joined the ensemble at {probed.members[0].address}"
        for peer in others:
            if peer.info.ensemble == HAS_DATA:
                raise CannotBootstrap(
                    f"the server at {peer.address} has data: run `coord init` there to keep it. If "
                    "`coord inspect` shows that you do not need that data, move it away instead. "
                    f"{HOW_TO_KEEP_TOKENS}"
                )
            if peer.is_member:
                raise CannotBootstrap(
                    f"there is an ensemble at {peer.address}, and this server has data of its own: move "
                    f"that data away to join the ensemble. {HOW_TO_KEEP_TOKENS}"
                )
            if peer.member != UNKNOWN_ID or peer.info.ensemble not in ("", BOOTSTRAPPING):
                return f"the server at {peer.address} belongs to an ensemble, but does not serve"
        return f"the handshake fails with {_format_reasons(probed.rejected)}" if probed.rejected else ""

    def _missing_evidence(self, probed: ProbeResults, expect: int, *, force: bool) -> str:
        """Describe the responses that a safe bootstrap still needs, or return "" if none is missing."""
        unknown = {
            address: reason
            for address, reason in probed.unreachable.items()
            if reason != _NO_SERVER or address in self._had_data or not probed.responses
        }
        if unknown and not force:
            return (
                f"an ensemble may exist where no server answers ({_format_reasons(unknown)}): correct the "
                "name or start those servers. Use --force only if you are sure that they have no data"
            )
        count = len(
            {(self._disk, self._run_id), *((peer.info.disk, peer.info.start) for peer in probed.responses)}
        )
        if count < expect:
            return f"expected {expect} servers behind {self._discovery}, but found {count}: start the others"
        return ""


def _format_reasons(reasons: dict[str, str]) -> str:
    return "; ".join(f"{address}: {reason}" for address, reason in sorted(reasons.items()))


def _why_no_ensemble(probed: ProbeResults) -> str:
    reasons = {**probed.unreachable, **probed.rejected}
    reasons |= {str(peer.address): "also waiting" for peer in probed.responses}
    return _format_reasons(reasons)
