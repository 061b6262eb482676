"""Opens TCP connections, reserves ports, and describes the errors of sockets."""

from coord.internal.system.posix.sockets import *

__all__ = ["CAN_LISTEN_WHILE_RESERVED", "allow_rebinding", "describe_socket_error", "open_tcp_stream"]
