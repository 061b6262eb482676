"""Injects random faults into an ensemble of real processes, and checks what its clients observe.

Usage::

    python -m tests.robustness.nemesis --seconds 600 --seed 7
    python -m tests.robustness.nemesis --only "hang the disk of the leader"
    python -m tests.robustness.nemesis --kills 20  # only kills the leader, repeatedly
    python -m tests.robustness.nemesis --tight-memory  # no member has room for a second state

A seed chooses the `faults`. Members are killed, paused, restarted or partitioned, also in one direction only.
Disks hang, slow down, fill up or are wiped. The network slows down. Name lookups fail or hang. The ensemble
is reconfigured, also during other faults. After each fault everything is healed, and the ensemble must serve
again within seconds. Clients read and write throughout (`workload`), and their history is checked at the end.
Timing depends on the machine, so a seed repeats the kinds of faults, but not their victims or the history.

The report gives the longest time without an acknowledged write for each kind of fault, and the failover times
after the leader was killed, paused or shut down. If a guarantee was violated, the exit status is 1 and the
logs are kept.
"""

from __future__ import annotations

import argparse
import random
import shlex
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import trio

import coord
from coord.internal.tasks import leaf_exceptions
from tests.robustness.histories.edn import write
from tests.robustness.nemesis import tight_memory
from tests.robustness.nemesis.changes import Reconfigurations
from tests.robustness.nemesis.faults import KINDS, LEAVE_BEHIND, NETWORK_FAULTS, Faults
from tests.robustness.nemesis.probes import Probes
from tests.robustness.nemesis.workload import SESSION_SECONDS, Journal, Violation, Worker
from tests.support.ensemble.encryption import Encryption
from tests.support.ensemble.processes import FAST_FAILURE_DETECTION, EnsembleProcesses

SERVES_AGAIN_SECONDS = 60.0
"""The timeout for recovery, which takes a few seconds on an idle machine."""
REGISTERS_SECONDS = 10.0
CLIENTS = 6
SPARES = 2


class Nemesis:
    def __init__(
        self,
        directory: Path,
        seed: int,
        members: int,
        report: Callable[[str], None],
        serves_again_seconds: float = SERVES_AGAIN_SECONDS,
        *,
        spares: int = SPARES,
        only: Sequence[str] = (),
        tls: bool = False,
        is_memory_tight: bool = False,
        settings: Mapping[str, str] | None = None,
    ) -> None:
        """`members` servers bootstrap the ensemble, and `spares` more may join it. `serves_again_seconds`
        limits the recovery after each fault. `only` restricts the kinds of fault. With `tls`, all connections
        are encrypted, the certificates are renewed during each fault, and there are no network faults.
        `settings` are added to each zoo.cfg. For `is_memory_tight`, see `tight_memory`."""
        config = {"snapCount": "2000", "reconfigEnabled": "true", "skipACL": "yes", **FAST_FAILURE_DETECTION}
        config |= tight_memory.SETTINGS if is_memory_tight else {}
        config |= settings or {}
        self._encryption = Encryption(directory) if tls else None
        self.ensemble = EnsembleProcesses(
            directory,
            members,
            config,
            proxied=not tls,
            named=True,
            spares=spares,
            encryption=self._encryption,
            exhausted_limit=tight_memory.LIMIT_BYTES if is_memory_tight else 0,
        )
        self.journal = Journal()
        self.pauses: dict[str, list[float]] = {}
        """By kind of fault, the longest time without a write in each occurrence."""
        self._timeout = serves_again_seconds
        self._seed = seed
        self._random = random.Random(seed)
        self._order = random.Random(f"order {seed}")  # the draws from `_random` depend on the timing
        self._report = report
        kinds = {kind: weight for kind, (_, weight) in KINDS.items() if not (tls and kind in NETWORK_FAULTS)}
        if is_memory_tight:
            kinds[LEAVE_BEHIND] = tight_memory.LEAVE_BEHIND_WEIGHT
        self._kinds = list(only) or [kind for kind, weight in kinds.items() for _ in range(weight)]
        self._next = [LEAVE_BEHIND] * len(self.ensemble.ids) if is_memory_tight else []
        self._is_memory_tight = is_memory_tight
        self._renewal = 0.0
        self._probes = Probes()

    async def run(self, seconds: float) -> None:
        """Raises `AssertionError` if a guarantee is violated, or `coord.CoordError` for an unexpected client
        error."""
        await self._under_load(lambda under_load: under_load > seconds)

    async def run_faults(self, count: int) -> None:
        """Like `run`, but stop after `count` faults."""
        await self._under_load(lambda _: sum(map(len, self.pauses.values())) >= count)

    async def _under_load(self, enough: Callable[[float], bool]) -> None:
        """Inject faults until `enough`, called with the elapsed seconds, returns True."""
        async with self.ensemble, AsyncExitStack() as stack:
            await self._probes.connect(self.ensemble, stack)
            control = await stack.enter_async_context(self.ensemble.connect())
            for path in ("/numbered", "/ephemeral", "/probe"):
                await control.create(path)
            await self._renew_registers(control)
            async with trio.open_nursery() as nursery:
                changes = Reconfigurations(self.ensemble, self._random, self._report, nursery)
                faults = Faults(
                    ensemble=self.ensemble,
                    changes=changes,
                    probes=self._probes,
                    journal=self.journal,
                    random=self._random,
                    report=self._report,
                    nursery=nursery,
                    timeout=self._timeout,
                )
                for number in range(CLIENTS):
                    nursery.start_soon(self._work, number)
                began = trio.current_time()
                while not enough(trio.current_time() - began):
                    await self._inject(self._draw(), faults, changes)
                    await self._renew_registers(control)
                    await trio.sleep(self._random.random() * 0.5)
                nursery.cancel_scope.cancel()
            await self._check_results(control, changes)

    def _draw(self) -> str:
        """Choose the next fault. All kinds occur in each round, in a new order."""
        if not self._next:
            self._next = self._order.sample(self._kinds, len(self._kinds))
        return self._next.pop()

    async def _inject(self, kind: str, faults: Faults, changes: Reconfigurations) -> None:
        """Inject one fault, and then heal everything. Raises `AssertionError` if the ensemble does not
        recover."""
        self._report(f"{kind} ...")
        began = trio.current_time()
        await faults.inject(kind)
        if self._encryption is not None:
            self._encryption.renew()
        await trio.sleep(self._random.choice((0.2, 1.0, 2.5, 4.0)) * self._random.uniform(0.5, 1.0))
        self.ensemble.revive()
        healed = trio.current_time()
        await changes.wait_until_done(self._timeout)
        leader = await self.ensemble.until_all_serve(self._timeout)
        served = trio.current_time()
        await self.ensemble.until(lambda: self.journal.written[-1:] > [served], "a write", self._timeout)
        pause = self.journal.longest_pause(began)
        self.pauses.setdefault(kind, []).append(pause)
        self._report(
            f"  {healed - began:.1f} s; all serve {served - healed:.2f} s later, member {leader} leads; "
            f"{pause:.2f} s without a write"
        )

    async def _renew_registers(self, control: coord.Client) -> None:
        """Use new registers from time to time."""
        if trio.current_time() > self._renewal:
            await self.journal.renew_registers(control)
            self._renewal = trio.current_time() + REGISTERS_SECONDS

    async def _work(self, number: int) -> None:
        """One client with two workers, connected to all members or to only one."""
        member = self.ensemble.ids[number % len(self.ensemble.ids)]
        ids = [member] if number % 3 == 2 else []
        async with (
            self.ensemble.connect(*ids, timeout=SESSION_SECONDS) as zk,
            trio.open_nursery() as nursery,
        ):
            for half in (0, 1):
                nursery.start_soon(Worker(2 * number + half, self._seed, self.journal).run, zk)

    async def _check_results(self, control: coord.Client, changes: Reconfigurations) -> None:
        await self.ensemble.until_equal()
        clients = [control, *self._probes.clients.values()]
        for zk in clients:
            # Its server was down for long, so the client learns of the expiry only now.
            with suppress(coord.SessionExpired):
                await zk.sync()
        await self.journal.conclude(clients)
        for zk in self._probes.clients.values():
            await changes.check(zk)
        # The connected workers have closed their sessions, and the other sessions expire.
        with trio.fail_after(SESSION_SECONDS + self._timeout):
            async with control.watch_children("/ephemeral") as states:
                async for names in states:
                    if not names:
                        break
        for member in self.ensemble.ids:
            text = self.ensemble.log(member, 1_000_000)
            if "Traceback" in text:
                raise Violation(f"member {member} failed:\n{text[text.index('Traceback') :][:4000]}")
        if self._is_memory_tight:
            tight_memory.check(self.ensemble, self._report)

    def summary(self) -> str:
        """Return the table of faults, and the clients' statistics."""
        width = max(map(len, self.pauses), default=0)
        lines = [f"{'':{width}}  times  longest time without a write: median, worst"]
        for kind, pauses in sorted(self.pauses.items(), key=lambda item: -max(item[1])):
            median, worst = statistics.median(pauses), max(pauses)
            lines.append(f"{kind:{width}}  {len(pauses):5}  {median:33.2f} s {worst:6.2f} s")
        return "\n".join([*lines, self.journal.summary(), *self._probes.summary()])


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--seconds", type=float, default=600, help="of faults of every kind (default: 600)")
    length.add_argument("--kills", type=int, default=0, help="of the leader, and no other fault")
    parser.add_argument("--only", choices=KINDS, metavar="KIND", help="of fault: " + "; ".join(KINDS))
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1_000_000))
    parser.add_argument(
        "--members", type=int, choices=(3, 5), help="default: as the seed says; 3 for --kills"
    )
    parser.add_argument("--tls", action="store_true", help="encrypt everything, and renew the certificates")
    parser.add_argument("--tight-memory", action="store_true", help="leave no room for a second state")
    parser.add_argument(
        "--set", action="append", default=[], metavar="KEY=VALUE", help="in each member's zoo.cfg; repeatable"
    )
    parser.add_argument("--directory", type=Path, help="keep the members' files here, whatever happens")
    parser.add_argument("--history", type=Path, help="a file for what clients saw, as Jepsen writes it")
    options = parser.parse_args(argv)
    settings = dict(setting.split("=", 1) for setting in options.set)
    if "observerMasterPort" in settings and not options.tls:
        parser.error("observerMasterPort needs --tls: the proxies between plain members lack this port")
    only = ["kill the leader"] if options.kills else [options.only] if options.only else []
    members = options.members or (3 if options.kills else random.Random(-options.seed).choice((3, 5)))
    directory = options.directory or Path(tempfile.mkdtemp(prefix="coord-nemesis-"))
    began = time.monotonic()

    def report(line: str) -> None:
        print(f"{time.monotonic() - began:6.1f} {line}", flush=True)

    report(f"{members} members, --seed {options.seed}")
    spares = 0 if options.kills else SPARES
    nemesis = Nemesis(
        directory,
        options.seed,
        members,
        report,
        spares=spares,
        only=only,
        tls=options.tls,
        is_memory_tight=options.tight_memory,
        settings=settings,
    )
    run: Callable[[], Awaitable[None]] = partial(nemesis.run, options.seconds)
    if options.kills:
        run = partial(nemesis.run_faults, options.kills)
    errors: list[BaseException] = []
    try:
        trio.run(run)
    except* (AssertionError, coord.CoordError, trio.TooSlowError) as group:
        errors = leaf_exceptions(group)
    print(nemesis.summary(), flush=True)
    if options.history:
        print(f"{options.history}: {write(options.history, nemesis.journal.history())} operations")
    for error in errors:
        print(f"WRONG: {type(error).__name__}: {error}")
    if errors:
        print(f"the members' files: {directory}")
        again = ["--seed", str(options.seed), "--members", str(members)]
        again += ["--tls"] if options.tls else []
        again += ["--tight-memory"] if options.tight_memory else []
        again += [f"--set={setting}" for setting in options.set]
        again += ["--kills", str(options.kills)] if options.kills else [f"--only={kind}" for kind in only]
        print("the same faults again: python -m tests.robustness.nemesis", shlex.join(again))
    else:
        print("passed", flush=True)
        if not options.directory:
            shutil.rmtree(directory)
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
