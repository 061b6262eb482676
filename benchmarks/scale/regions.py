"""Measures client latency in an ensemble whose members are in distant regions, simulated on one machine.

Three voters and an observer each run in their own region, with one client. Each client is a process that runs
this module and prints its latencies. The simulation needs Linux, root and the ``ip`` command.
"""

from __future__ import annotations

import fcntl
import json
import os
import selectors
import shutil
import struct
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median
from types import TracebackType
from typing import Final, Self

from benchmarks.harness.output import Figure
from benchmarks.harness.servers import START_SECONDS, Implementation, Member, jvms_of, make_directory
from benchmarks.harness.warm_up import WarmUp
from benchmarks.harness.wire import Connection, create, four_letter_word, get_data, set_data, sync
from coord import NodeExists
from coord.wire.server_status import parse_status

# -- the simulated network -------------------------------------------------------------------------

_SET_INTERFACE: Final = 0x400454CA  # TUNSETIFF
_PACKETS_ONLY: Final = 0x1001  # IFF_TUN | IFF_NO_PI
_PACKET_BYTES_MAX: Final = 65536
_DESTINATION: Final = slice(16, 20)  # in the header of an IPv4 packet
_REGION: Final = 2  # the index of the address byte that identifies the region


def missing_requirement() -> str | None:
    """Return the reason why regions cannot be simulated here, or None if they can."""
    if not os.access("/dev/net/tun", os.R_OK | os.W_OK):
        return "/dev/net/tun cannot be used"
    if os.geteuid() or shutil.which("ip") is None:
        return "it needs root and the command ip"
    return None


class Regions:
    """Network namespaces with a fixed delay between them.

    Each namespace has one TUN device. A thread reads the packets that leave a namespace, and writes them to
    the destination's device after the delay. Programs run unmodified, and no traffic leaves the namespaces.
    """

    def __init__(self, count: int, delay_seconds: float) -> None:
        """`delay_seconds` is the time from any region to any other."""
        self._delay = delay_seconds
        self._names = [f"region{number}-{os.getpid()}" for number in range(count)]
        self._devices: list[int] = []
        self._in_flight: deque[tuple[float, int, bytes]] = deque()  # (due, device, packet)
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._forward_packets, name="regions")

    def address(self, region: int) -> str:
        return f"10.99.{region}.1"

    def inside(self, region: int) -> list[str]:
        """Return the command prefix that runs a program in this region."""
        return ["ip", "netns", "exec", self._names[region]]

    def __enter__(self) -> Self:
        try:
            for region, name in enumerate(self._names):
                self._add(region, name)
        except BaseException:
            self._remove()
            raise
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._ended.set()
        self._thread.join()
        self._remove()

    def _add(self, region: int, name: str) -> None:
        device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        self._devices.append(device)
        interface = f"far{region}-{os.getpid()}"
        fcntl.ioctl(device, _SET_INTERFACE, struct.pack("16sH22x", interface.encode(), _PACKETS_ONLY))
        _ip("netns", "add", name)
        _ip("link", "set", interface, "netns", name)
        _ip("-n", name, "addr", "add", f"{self.address(region)}/16", "dev", interface)
        for link in ("lo", interface):
            _ip("-n", name, "link", "set", link, "up")

    def _remove(self) -> None:
        for device in self._devices:
            os.close(device)
        for name in self._names:
            subprocess.run(["ip", "netns", "delete", name], check=False, capture_output=True)

    def _forward_packets(self) -> None:
        in_flight = self._in_flight
        with selectors.DefaultSelector() as selector:
            for device in self._devices:
                selector.register(device, selectors.EVENT_READ)
            while not self._ended.is_set():
                wait = in_flight[0][0] - time.monotonic() if in_flight else 0.1
                for key, _ in selector.select(max(wait, 0)):
                    self._read_packet(key.fd)
                while in_flight and in_flight[0][0] <= time.monotonic():
                    _, device, packet = in_flight.popleft()
                    os.write(device, packet)

    def _read_packet(self, device: int) -> None:
        packet = os.read(device, _PACKET_BYTES_MAX)
        region = packet[_DESTINATION][_REGION] if packet[0] >> 4 == 4 else len(self._devices)
        if region < len(self._devices):  # drop everything else, such as multicast and IPv6
            self._in_flight.append((time.monotonic() + self._delay, self._devices[region], packet))


def _ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True, capture_output=True, text=True)


# -- the benchmark ---------------------------------------------------------------------------------

VOTERS: Final = 3
DELAY_SECONDS: Final = 0.02
REPETITIONS: Final = 30
PORT: Final = 2181
WARM_UP: Final = "--warm-up"
WARM_UP_REPETITIONS: Final = 5000
WARM_UP_WINDOW: Final = 300


def measure(implementation: Implementation, directory: Path) -> Iterator[Figure]:
    if missing := missing_requirement():
        raise OSError(f"regions: {missing}")
    with Regions(VOTERS + 1, DELAY_SECONDS) as regions:
        members = [_member(implementation, directory, regions, number) for number in range(VOTERS + 1)]
        try:
            for member in members:
                member.start()
            warm_up = WarmUp(jvms_of(members))
            _run_client(regions, 0)  # this waits until the members run
            for _ in warm_up.until_settled():
                _run_clients(regions, WARM_UP)
            for _ in warm_up.until_valid():
                results = _run_clients(regions)
        finally:
            for member in members:
                member.kill()
    for role in ("leader", "follower", "observer"):
        times = next(latencies for mode, latencies in results if mode == role)
        for kind, seconds in times.items():
            yield Figure(f"{kind}, client of the {role}", "ms", seconds * 1000)
    yield from warm_up.figures()


def _member(implementation: Implementation, directory: Path, regions: Regions, number: int) -> Member:
    subdirectory = directory / f"{implementation}{number + 1}"
    keys = {"clientPortAddress": regions.address(number)}
    for index in range(VOTERS + 1):
        role = ":observer" if index == VOTERS else ""
        keys[f"server.{index + 1}"] = f"{regions.address(index)}:2888:3888{role}"
    if number == VOTERS:
        keys["peerType"] = "observer"
    make_directory(subdirectory, number + 1, PORT, keys)
    return Member(implementation, subdirectory, PORT, prefix=regions.inside(number))


def _run_clients(regions: Regions, *options: str) -> list[tuple[str, dict[str, float]]]:
    return [_run_client(regions, region, *options) for region in range(VOTERS + 1)]


def _run_client(regions: Regions, region: int, *options: str) -> tuple[str, dict[str, float]]:
    """Run the client of this region. Return its server's role, and the times that it has measured."""
    command = [*regions.inside(region), sys.executable, "-m", "benchmarks.scale.regions"]
    done = subprocess.run(
        [*command, regions.address(region), *options], capture_output=True, text=True, check=False
    )
    if done.returncode:
        raise OSError(f"the client in region {region} failed: {done.stderr.strip()}")
    mode, times = json.loads(done.stdout)
    return mode, times


def main(host: str, *, warm_up: bool) -> None:
    """Measure as a client of the server at `host`, and print its role and the medians in seconds."""
    path = f"/{host}"
    with _connected(host) as connection:
        connection.call(create(path), allowed=(NodeExists.code,))
        if warm_up:
            for request in (set_data(path, b"x"), sync(path), get_data(path)):
                list(connection.pipeline([request] * WARM_UP_REPETITIONS, WARM_UP_WINDOW))
        sync_and_read = [sync(path), get_data(path)]
        times = {
            "write": _median(lambda: connection.call(set_data(path, b"x"))),
            "sync and read": _median(lambda: list(connection.pipeline(sync_and_read, window=2))),
            "read": _median(lambda: connection.call(get_data(path))),
        }
    print(json.dumps([parse_status(four_letter_word(PORT, "srvr", host=host)).mode, times]))


def _connected(host: str) -> Connection:
    deadline = time.monotonic() + START_SECONDS
    while True:
        try:
            return Connection((host, PORT))
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


def _median(action: Callable[[], object]) -> float:
    times = []
    for _ in range(REPETITIONS):
        began = time.monotonic()
        action()
        times.append(time.monotonic() - began)
    return median(times)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("This module is one client of the benchmark. Run: python -m benchmarks.scale regions")
    main(sys.argv[1], warm_up=WARM_UP in sys.argv)
