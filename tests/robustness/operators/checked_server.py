"""Runs the server and the commands of one machine, and checks that no write is lost silently or erased."""

from __future__ import annotations

import re
import signal
from collections.abc import Callable
from contextlib import ExitStack, suppress
from itertools import count

from coord.wire.records import Op
from tests.robustness.file_faults.children import POLL_SECONDS, Child
from tests.robustness.operators.machine import KEY, Machine
from tests.robustness.operators.programs import has_finished_snapshots, message_of, program
from tests.robustness.operators.rules import Rule, Violation
from tests.support.rawclient import Closed, RawClient, four_letters
from tests.support.waiting import wait_until

WRITES_PER_SESSION = 3


def served_keys(client: RawClient) -> set[str]:
    children = client.children("/").decode(Op.GET_CHILDREN).children
    return set(filter(KEY.fullmatch, children))


class CheckedServer:
    def __init__(self, machine: Machine, say: Callable[[str], None]) -> None:
        self.acknowledged: set[str] = set()
        self.loss_was_reported = False
        """Whether a salvage has reported a loss since the server last served."""
        self.has_given_up_files = False
        """Whether a salvage has reported the loss of files that may return later."""
        self.message = ""
        """The output of the last refused start or offline command."""
        self._machine = machine
        self._say = say
        self._process: Child | None = None
        self._cleanup = ExitStack()
        self._keys_at_start: set[str] = set()
        self._key_numbers = count(1)
        self._seeds = count()

    @property
    def is_running(self) -> bool:
        return self._process is not None

    def situation(self, what: str) -> str:
        return f"{what} with {' and '.join(self._machine.mistakes) or 'nothing'} amiss"

    def try_start(self) -> bool:
        """Start the server, and return whether it serves."""
        self._keys_at_start = self._machine.keys_on_disk()
        process = self._cleanup.enter_context(program("serve", self._machine.config, seed=next(self._seeds)))
        self._process = process
        self._wait(lambda: process.poll() or "serving clients" in process.stderr, "a start or a refusal")
        if process.status is not None:
            self.message = message_of(process)
            self._say(f"refused: {self.message}")
            self.stop()
            return False
        with self._wait(self._try_connect, "a session") as client:
            served = served_keys(client)
            client.end_session()
        self._wait_for_snapshots()
        self._say(f"serves {len(served)} of {len(self.acknowledged)} writes")
        missing = self.acknowledged - served
        if missing and not self.loss_was_reported:
            raise Violation(Rule.SILENT, self.situation("a start"), f"{len(missing)} writes are missing")
        self.acknowledged -= missing
        self.loss_was_reported = False
        return True

    def write(self) -> None:
        with RawClient.open(self._machine.port) as client:
            for _ in range(WRITES_PER_SESSION):
                key = f"key-{next(self._key_numbers):04}"
                reply = client.create(f"/{key}")
                assert reply.err == 0, f"the creation of /{key} has failed with the error {reply.err}"
                self.acknowledged.add(key)
            client.end_session()
        self._keys_at_start |= self.acknowledged
        self._wait_for_snapshots()

    def stop(self, signal_number: int = signal.SIGTERM) -> None:
        if self._process is None:
            return
        self._process.send_signal(signal_number)
        self._process.wait()
        self.close()
        self._require_on_disk(self._keys_at_start, "a start")

    def close(self) -> None:
        """Kill the server without any check."""
        self._cleanup.close()
        self._process = None

    def back_up(self, file: object) -> None:
        command = self._run("--server", f"127.0.0.1:{self._machine.port}", "backup", file)
        if command.status:
            raise Violation(Rule.REFUSED, "backup", message_of(command))

    def run_offline(self, name: str, *arguments: object) -> bool:
        """Stop the server, run an offline command, and return whether it has succeeded."""
        self.stop()
        keys = self._machine.keys_on_disk()
        command = self._run(name, *arguments)
        self.message = message_of(command)
        self._say(f"{name} exits with {command.status}: {self.message}")
        self._require_on_disk(keys, name)
        if "Traceback" in self.message:
            raise Violation(Rule.NO_ADVICE, self.situation(name), self.message)
        has_succeeded = command.status == 0
        if has_succeeded and "--write" in arguments and re.search("^lost: ", self.message, re.MULTILINE):
            self.loss_was_reported = True
            self.has_given_up_files |= bool(self._machine.mistakes)
        return has_succeeded

    def _run(self, *arguments: object) -> Child:
        with program(*arguments, seed=next(self._seeds)) as command:
            command.wait()
        return command

    def _require_on_disk(self, keys: set[str], culprit: str) -> None:
        if erased := keys - self._machine.keys_on_disk():
            raise Violation(Rule.ERASED, culprit, f"the last copy of {len(erased)} writes is gone")

    def _try_connect(self) -> RawClient | None:
        with suppress(ConnectionError, Closed):
            return RawClient.open(self._machine.port)
        return None

    def _wait_for_snapshots(self) -> None:
        four_letters(self._machine.port, b"srvr")  # The server has then finished its previous iteration.
        self._wait(lambda: has_finished_snapshots(self._process), "the snapshots that are due")

    def _wait(self, condition, what: str):
        return wait_until(condition, lambda: f"{what}:\n{self._process.stderr}", interval=POLL_SECONDS)
