"""The argparse action for an option that names what a command acts on."""

from __future__ import annotations

import argparse

from coord.internal.repeated_option import why_ambiguous


class StoreTarget(argparse.Action):
    """Stores the option's value, and refuses a repetition with another value."""

    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: object,
        option_string: str | None = None,
    ) -> None:
        first = vars(namespace).setdefault(f"first_{self.dest}", values)  # `dest` may hold the default
        if error := why_ambiguous([first, values]):
            raise argparse.ArgumentError(self, error)
        setattr(namespace, self.dest, values)
