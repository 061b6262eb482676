"""What must hold for every command that fails or is killed, whichever result it was to produce."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path

from coord.__main__ import main
from tests.robustness.file_faults.children import Child, Program, import_command, run
from tests.robustness.file_faults.hosts import Host, contents_of
from tests.robustness.file_faults.interception import Observer, intercept
from tests.robustness.file_faults.sweep import check_exit


def coord(*arguments: str | Path) -> Program:
    """Return the command with these arguments, for a forked child."""
    import_command(str(arguments[0]))

    def program() -> int:
        time.sleep = lambda seconds: None  # A restore waits for the clock to reach its next epoch.
        return main([str(argument) for argument in arguments])

    return program


def require_success(program: Program) -> None:
    child = run(program)
    assert child.status == 0, f"expected the status 0, but got {child.status}:\n{child.stderr}"


class Scenario(ABC):
    """A command on a host, whose current files are the initial state. Subclasses know the result."""

    def __init__(
        self, host: Host, command: Program, sources: Sequence[Path] = (), refusal: str | None = None
    ) -> None:
        """The command must not change `sources`. It may print `refusal` if its result already exists."""
        self.host = host
        self.command = command
        self._sources = sources
        self._refusal = refusal
        self._source_contents = contents_of(*sources)
        self._states: set[object] = set()
        self._image = host.save_image(f"{host.root.name}-initial")

    @abstractmethod
    def check_interrupted(self) -> None:
        """Check that nobody would take a partial result for a complete one. Leave the files unchanged."""

    @abstractmethod
    def check_complete(self) -> None:
        """Check that the result is complete."""

    def check_success(self, child: Child, observer: Observer) -> None:
        """Check the result of a run that has ended with the status 0."""
        self.check_complete()

    def reset(self) -> None:
        self.host.load_image(self._image)

    def trial(self, observer: Observer) -> None:
        """Run the command from the initial state, and check the outcome."""

        def observed_command() -> int:
            intercept(self.host.root, observer)
            return self.command()

        self.reset()
        child = run(observed_command)
        if child.status == 0:
            self._check_sources()
            self.check_success(child, observer)
        elif self._is_new_state():
            self.check_repetition()
        check_exit(child, observer, self.host.root)

    def check_repetition(self) -> None:
        """Check the files that an interrupted command has left, and that a second run completes them."""
        self.check_interrupted()
        child = run(self.command)
        was_complete = self._refusal is not None and self._refusal in child.stderr
        assert child.status == 0 or was_complete, f"expected the second run to succeed:\n{child.stderr}"
        self._check_sources()
        self.check_complete()

    def _is_new_state(self) -> bool:
        """Whether no earlier trial has left the same files. Many faults do, and one check is enough."""
        paths = frozenset(self.host.root.rglob("*"))
        state = (paths, frozenset(contents_of(self.host.root).items()))
        is_new = state not in self._states
        self._states.add(state)
        return is_new

    def _check_sources(self) -> None:
        differences = contents_of(*self._sources).items() ^ self._source_contents.items()
        changed = sorted({str(path) for path, _ in differences})
        assert not changed, f"expected an unchanged source, but these files differ: {changed}"
