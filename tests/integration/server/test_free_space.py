"""A burst of large writes does not fill a small volume."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.waiting import WAIT_SECONDS

VOLUME_MB = 40

BURST = f"""
import coord, trio
from coord.config import Config
from coord.operating.hooks import server_with_hooks
from pathlib import Path

async def main():
    async with trio.open_nursery() as nursery:
        config = Config(
            client_port=0, client_port_address="127.0.0.1", data_dir=Path("volume"), tick_time_ms=10_000
        )
        server = await nursery.start(server_with_hooks(config).run)
        async with coord.connect(f"127.0.0.1:{{server.port}}", timeout={WAIT_SECONDS}) as zk:
            await zk.create("/a")
            for _ in range({2 * VOLUME_MB} // 5):
                async with trio.open_nursery() as burst:
                    for _ in range(10):
                        burst.start_soon(zk.set, "/a", bytes(500_000))
        nursery.cancel_scope.cancel()

trio.run(main)
"""


def namespaces() -> bool:
    program = shutil.which("unshare")
    return (
        program is not None and not subprocess.run([program, "-rnm", "true"], capture_output=True).returncode
    )


@pytest.mark.slow
@pytest.mark.skipif(not namespaces(), reason="this system makes no namespaces for mounts")
def test_a_burst_of_twice_the_volume(tmp_path: Path) -> None:
    """The segments are shortened, too: a single one of the default size would not fit."""
    (tmp_path / "volume").mkdir()
    mount = f'ip link set lo up; mount -t tmpfs -o size={VOLUME_MB}m none volume && exec "$@"'
    command = ["unshare", "-rnm", "sh", "-c", mount, "sh", sys.executable, "-c", BURST]
    # The writes wait for snapshots, which have the lowest priority. In a session of its own, the server has
    # its own scheduling group, so the other tests do not starve them.
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_SECONDS, start_new_session=True
    )
    assert done.returncode == 0, done.stderr
