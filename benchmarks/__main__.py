"""``python -m benchmarks`` (``make bench``): runs a small version of each benchmark in a few minutes.

These runs do not wait for a warm JVM, so their results must not be published.
"""

from __future__ import annotations

import subprocess
import sys
from typing import Final

SELECTION: Final = (
    ("server", "--members", "1", "--quick", "--rounds", "1"),
    ("server", "--members", "3", "--quick", "--rounds", "1", "--kills", "2"),
    ("client", "--rounds", "1"),
    ("recipes", "--quick"),
    ("local", "--rounds", "1", "--kills", "0"),
    # ZooKeeper would need minutes to warm up for these.
    ("scale", "znodes", "--only", "coord", "--znodes", "20000", "--seconds", "1"),
    (
        *("scale", "sessions", "watches", "line", "members", "--sessions", "500", "--watches", "500"),
        *("--waiters", "50", "--members", "3", "--seconds", "1", "--only", "coord"),
    ),
)
"""The benchmarks to run, each with its command-line arguments."""


def main() -> int:
    """Run the benchmarks one at a time. Return the exit status, which is 1 if any of them failed."""
    failed = [command for command in SELECTION if not _run(*command)]
    for name, *_ in failed:
        print(f"benchmarks: {name} failed", file=sys.stderr)
    return 1 if failed else 0


def _run(name: str, *arguments: str) -> bool:
    title = " ".join((f"python -m benchmarks.{name}", *arguments))
    print(f"\n{title}\n{'=' * len(title)}\n", flush=True)
    return (
        subprocess.run([sys.executable, "-m", f"benchmarks.{name}", *arguments], check=False).returncode == 0
    )


if __name__ == "__main__":
    sys.exit(main())
