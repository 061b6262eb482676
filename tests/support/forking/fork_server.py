"""Imports coord's server once, and forks a process for each request: ``python -P fork_server.py ROOT``

`ROOT` is the directory that contains the package `coord`. Each line of standard input is a request in JSON,
and each reply repeats the request's number:

    [1, "fork", [["-m", "coord", "serve", "zoo.cfg"], "server.log"]]     [1, process id]
    [2, "poll", [process id]]                                            [2, exit status or null]

A child is reaped only by ``poll``, so its process id cannot be reused before the test knows that it has
ended. An empty line or the end of the input kills the remaining children.
"""

from __future__ import annotations

import gc
import json
import os
import runpy
import signal
import sys
from importlib import import_module


def answer_requests() -> tuple[list[str], str]:
    """Return only in a child, with its arguments and the path of its log."""
    children = set()
    try:
        while line := sys.stdin.readline().strip():
            number, kind, arguments = json.loads(line)
            if kind == "fork":
                result = os.fork()
                if result == 0:
                    children.clear()
                    return arguments
                children.add(result)
            else:
                pid, status = os.waitpid(*arguments, os.WNOHANG)
                children.discard(pid)
                result = os.waitstatus_to_exitcode(status) if pid else None
            print(json.dumps([number, result]), flush=True)
    finally:
        for pid in children:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
    sys.exit()


def run(arguments: list[str], log: str) -> None:
    """Do what Python does with `arguments`, in a new session. The process then exits in the normal way."""
    os.setsid()
    with open(os.devnull, "rb") as nothing, open(log, "ab") as output:
        os.dup2(nothing.fileno(), 0)
        os.dup2(output.fileno(), 1)
        os.dup2(output.fileno(), 2)
    option, *sys.argv = arguments
    if option == "-m":
        runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
    else:
        runpy.run_path(sys.argv[0], run_name="__main__")


if __name__ == "__main__":
    sys.path.insert(0, sys.argv[1])
    gc.disable()  # as `coord.__main__` does for this import
    import_module("coord.operating.commands.serve")
    gc.freeze()
    gc.enable()
    run(*answer_requests())
