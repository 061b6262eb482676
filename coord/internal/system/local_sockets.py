"""Connects the programs of one user to the server of a data directory, and identifies their processes."""

import sys

if sys.platform == "win32":
    from coord.internal.system.windows.local_sockets import *
else:
    from coord.internal.system.posix.local_sockets import *

__all__ = ["admit_client", "connect_in", "is_trusted_server", "listen_in", "pid_namespace"]
