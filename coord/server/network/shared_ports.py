"""Keeps a server with read replicas from sharing its client ports with an unrelated server.

Read replicas need SO_REUSEPORT, which turns off "Address already in use" between the processes of one user.
A server therefore binds each port once without that option.
"""

from __future__ import annotations

import errno
import time
from typing import Final

from coord.internal.listening import listen

WAIT_SECONDS: Final = 5.0
"""The time that the read replicas of a killed server get to close the port."""
_POLL_SECONDS: Final = 0.02

_claimed_ports: set[int] = set()
"""These ports are not checked again, because read replicas keep them open while the supervisor restarts the
server in this process."""


def claim_port(address: str, port: int) -> None:
    """Block until no other server listens on the port. Raises `OSError` if one does after `WAIT_SECONDS`.

    The caller must have locked the data directory, so that a former server has finished draining.
    """
    deadline = time.monotonic() + WAIT_SECONDS
    while port not in _claimed_ports:
        try:
            listen(address, port).close()
        except OSError as error:
            if error.errno != errno.EADDRINUSE or time.monotonic() > deadline:
                raise
            time.sleep(_POLL_SECONDS)
        else:
            _claimed_ports.add(port)
