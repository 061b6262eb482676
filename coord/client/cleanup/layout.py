"""The descriptors, the session table and the messages that a program shares with its cleanup process.

The waiting cleanup process imports this module, which must therefore stay free of large imports.
"""

from __future__ import annotations

from struct import Struct
from typing import Final

SOCKET_FD: Final = 3
PROGRAM_FD: Final = 4  # a pidfd
TABLE_FD: Final = 5

SLOTS: Final = 16_384
SLOT: Final = Struct("=Q")
"""A slot of the session table: the serial number of a session that is to be closed, or zero."""
TABLE_BYTES: Final = SLOTS * SLOT.size

HEADER: Final = Struct("=IQd")
"""The start of a message: the slot, the serial number and the session timeout. A `SessionRecord` follows."""
MESSAGE_BYTES_MAX: Final = 128 * 1024
