"""The main module of the cleanup process: it collects records until the program has ended.

The process starts with all signals blocked, and with the descriptors of `layout`. To stay small, it treats
records as opaque, and imports coord's client only if there is a session to close.
"""

from __future__ import annotations

import os
import select
from typing import Final, NamedTuple

from coord.client.cleanup.layout import HEADER, MESSAGE_BYTES_MAX, PROGRAM_FD, SLOT, SOCKET_FD, TABLE_FD

POLL_MILLISECONDS_MAX: Final = 2**31 - 1


class Message(NamedTuple):
    slot: int
    serial: int
    timeout: float
    record: bytes

    def matches_table(self) -> bool:
        return os.pread(TABLE_FD, SLOT.size, self.slot * SLOT.size) == SLOT.pack(self.serial)


def detach() -> None:
    """Give up everything that was inherited from the program, and stop being its child."""
    os.chdir("/")
    highest = max(map(int, os.listdir("/proc/self/fd")))
    os.closerange(TABLE_FD + 1, highest + 1)
    if os.fork():
        os._exit(0)
    os.setsid()


def receive(messages: dict[int, Message]) -> bool:
    """Store the waiting messages by their slots. Return False if the socket was closed."""
    try:
        while data := os.read(SOCKET_FD, MESSAGE_BYTES_MAX):
            slot, serial, timeout = HEADER.unpack_from(data)
            messages[slot] = Message(slot, serial, timeout, data[HEADER.size :])
    except BlockingIOError:
        return True
    return False


def has_ended(seconds: float) -> bool:
    """Return whether all threads of the program end within `seconds`."""
    poller = select.poll()
    poller.register(PROGRAM_FD, select.POLLIN)
    events = poller.poll(min(seconds * 1000, POLL_MILLISECONDS_MAX))
    return any(mask & select.POLLIN for _, mask in events)


def wait_for_program() -> list[Message]:
    """Wait until the program has ended, and return the sessions to close."""
    messages: dict[int, Message] = {}
    os.set_blocking(SOCKET_FD, False)
    poller = select.poll()
    poller.register(SOCKET_FD, select.POLLIN)
    poller.register(PROGRAM_FD, select.POLLIN)
    while receive(messages) and not has_ended(0):
        poller.poll()
    receive(messages)  # those that arrived just before the end
    # The socket closes shortly before the program ends, but also if the program calls `exec` and lives on.
    timeouts = [message.timeout for message in messages.values() if message.matches_table()]
    if not has_ended(max(timeouts, default=0)):
        return []
    return [message for message in messages.values() if message.matches_table()]


def exit_after(seconds: float) -> None:
    """Let the kernel end this process after `seconds`, whatever it is doing then."""
    import signal

    signal.signal(signal.SIGALRM, signal.SIG_IGN)  # discards a pending signal
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGALRM])
    signal.setitimer(signal.ITIMER_REAL, seconds)


def main() -> None:
    detach()
    if messages := wait_for_program():
        exit_after(max(message.timeout for message in messages))
        from coord.client.cleanup.closer import close_sessions

        close_sessions([message.record for message in messages])


if __name__ == "__main__":
    main()
