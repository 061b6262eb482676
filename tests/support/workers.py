"""Runs a program that has worker processes, such as gunicorn, uvicorn or Celery."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from tests.support.waiting import WAIT_SECONDS

ROOT = Path(__file__).parents[2]


@contextmanager
def run_workers(
    arguments: Sequence[str],
    directory: Path,
    environment: Mapping[str, str],
    *,
    pass_fds: Sequence[int] = (),
    output: IO[bytes] | None = None,
) -> Iterator[subprocess.Popen[bytes]]:
    """Run ``python -m ARGUMENTS`` in `directory` during the block. The program must then exit on SIGTERM.
    Whatever is left of its process group is killed."""
    defaults = {
        "PYTHONPATH": str(ROOT),
        "HOME": str(directory),  # for gunicorn's control socket
        "XDG_RUNTIME_DIR": str(directory),
    }
    with subprocess.Popen(
        [sys.executable, "-m", *arguments],
        cwd=directory,
        env={**os.environ, **defaults, **environment},
        pass_fds=pass_fds,
        stdout=output,
        stderr=output,
        process_group=0,
    ) as process:
        try:
            yield process
            process.terminate()
            process.wait(WAIT_SECONDS)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
