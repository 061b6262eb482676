"""The operator, who performs the actions of a sequence and takes every message literally.

After a refusal, the operator mounts a volume or corrects dataLogDir only if the message mentions that, and
otherwise runs the command that it names. An action that does not apply is skipped, so that every part of a
sequence is a valid sequence, too.
"""

from __future__ import annotations

import re
import signal
from collections.abc import Callable
from contextlib import closing

from tests.robustness.operators.checked_server import CheckedServer
from tests.robustness.operators.machine import Machine, shell
from tests.robustness.operators.rules import Rule, Violation

START_ATTEMPTS = 5


class AbandonedFilesReturned(Exception):
    """The server refuses files that a salvage has given up. It may do so, and the sequence ends there."""


class Operator:
    def __init__(self, machine: Machine, say: Callable[[str], None]) -> None:
        self.server = CheckedServer(machine, say)
        self.poor_advice: list[Violation] = []
        """The violations after which the sequence continues, to see whether the advice costs any data."""
        self._machine = machine
        self._say = say
        self._backup = machine.root / "backup"
        self._keys_in_backup: set[str] | None = None
        self._last_command: tuple[object, ...] = ()
        self._removed_links: set[str] = set()
        """The links that the operator has removed for a salvage that has then failed."""

    def perform(self, action: str) -> None:
        """Perform an action such as ``link:log:absolute``, which calls ``do_link("log", "absolute")``."""
        name, *arguments = action.split(":")
        getattr(self, f"do_{name}")(*arguments)

    # -- the server -----------------------------------------------------------------------------------

    def do_start(self) -> None:
        self.server.stop()
        for _ in range(START_ATTEMPTS):
            if self.server.try_start():
                self._removed_links.clear()
                return
            self._follow_advice("a start")
        raise Violation(Rule.BAD_ADVICE, self.server.situation("repeated starts"), self.server.message)

    def do_write(self) -> None:
        if not self.server.is_running:
            self.do_start()
        self.server.write()

    def do_stop(self) -> None:
        self.server.stop()

    def do_kill(self) -> None:
        self.server.stop(signal.SIGKILL)

    def do_clone(self) -> None:
        """Start a second server on a copy, while the original may be running."""
        if self._machine.mistakes or not self.server.acknowledged:
            return
        with closing(CheckedServer(self._machine.clone(), self._say)) as clone:
            if clone.try_start() and self.server.is_running:
                self.server.write()
            clone.stop()

    # -- commands -------------------------------------------------------------------------------------

    def do_backup(self) -> None:
        if self.server.is_running:
            self._backup.unlink(missing_ok=True)
            self.server.back_up(self._backup)
            self._keys_in_backup = set(self.server.acknowledged)

    def do_restore(self, source: str, how: str) -> None:
        """Restore the ``backup``, or a copy of the ``directory``."""
        lacks_backup = source == "backup" and self._keys_in_backup is None
        if self._machine.mistakes or self.server.loss_was_reported or lacks_backup:
            return
        self.server.stop()
        if source == "backup":
            path = self._backup
            self.server.acknowledged = set(self._keys_in_backup)
        else:
            path = self._machine.copy_for_restore()
        self._machine.make_room(how)
        if not self._run("restore", path, self._machine.config):
            self._follow_advice("restore")

    def do_salvage(self, mode: str = "report") -> None:
        if mode == "report":
            self._run("salvage", self._machine.config)
        elif not self._salvage():
            self._follow_advice("salvage")

    def do_abandon(self) -> None:
        """Consider an absent volume lost: run the command that the server names for that, and salvage."""
        if self._machine.unmounted and not self.server.is_running and not self.server.try_start():
            links = self._machine.links()
            if command := self._advised_command("lost for good"):
                self._run_advice(command)
            if not self._salvage():
                self._removed_links |= links - self._machine.links()

    def do_repeat(self) -> None:
        if self._last_command:
            self._run(*self._last_command)

    def _salvage(self) -> bool:
        return self._run("salvage", self._machine.config, "--write")

    def _run(self, *command: object) -> bool:
        self._last_command = command
        return self.server.run_offline(*command)

    # -- volumes --------------------------------------------------------------------------------------

    def do_copy(self, tool: str) -> None:
        if not self._machine.mistakes:
            self.server.stop()
            self._machine.replace_disks(tool)

    def do_link(self, name: str, style: str) -> None:
        self.server.stop()
        self._machine.link(name, style)

    def do_unmount(self, name: str, mount_point: str) -> None:
        self.server.stop()
        self._machine.unmount(name, mount_point)

    def do_mount(self) -> None:
        if self._machine.unmounted:
            self.server.stop()
            self._say(f"mounts {' and '.join(self._machine.unmounted)}")
            self._machine.mount()

    def do_logdir(self, how: str) -> None:
        self.server.stop()
        self._machine.toggle_data_log_dir(how)

    # -- advice ---------------------------------------------------------------------------------------

    def _follow_advice(self, what: str) -> None:
        """Do what the last message says, as far as it applies to the machine."""
        machine = self._machine
        message = self.server.message
        situation = self.server.situation(what)
        move_log = self._advised_command("move the log")
        create_log = self._advised_command("it was empty")
        if "Traceback" in message:
            raise Violation(Rule.NO_ADVICE, situation, message)
        if machine.unmounted and re.search(r"\bmount", message):
            self.do_mount()
        elif self._removed_links and "removed a link" in message:
            machine.recreate_link(self._removed_links.pop())
        elif move_log and machine.has_data_log_dir and not machine.log_is_separate:
            self._run_advice(move_log)
            machine.log_is_separate = True
        elif machine.is_misconfigured and "dataLogDir" in message:
            machine.configure(has_data_log_dir=machine.log_is_separate)
        elif re.search(r"[Rr]un (that|the) command again", message) and self._last_command:
            if not self._run(*self._last_command) and not self._run(*self._last_command):
                raise Violation(Rule.BAD_ADVICE, f"a repeated {self._last_command[0]}", self.server.message)
        elif create_log and not machine.mistakes:
            self._run_advice(create_log)
        elif self.server.has_given_up_files:
            raise AbandonedFilesReturned
        elif not machine.mistakes:
            raise Violation(Rule.REFUSED, f"{what} ({_summary(message)})", message)
        else:  # The runbook's remedy for a server that refuses to start is a salvage, too.
            rule = Rule.BAD_ADVICE if "coord salvage" in message else Rule.NO_ADVICE
            self.poor_advice.append(Violation(rule, situation, message))
            self._salvage()

    def _advised_command(self, after: str) -> str | None:
        match = re.search(f"{after}[,:] run `([^`]*)`", self.server.message)
        return match[1] if match else None

    def _run_advice(self, command: str) -> None:
        self._say(f"runs {command}")
        shell(command)


def _summary(message: str) -> str:
    """Return the first words of a refusal, without the paths and zxids that vary between runs."""
    reason = message.rpartition("server failed: ")[2]
    return " ".join(re.sub(r"\S*/\S*|0x\w+", "", reason).split()[:11])
