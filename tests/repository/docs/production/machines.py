"""Fresh machines for the page "Set up production": hosts that also have their own files and users.

A machine's changes to the system directories go to overlays in memory, so the real ones stay as they are.
`systemctl`, `sudo`, `scp` and pip are stand-ins, and /opt/coord gets the coord that runs the test.
"""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

from tests.integration.joining.hosts import HUB, NamespaceNetwork
from tests.repository.docs.documents import ROOT
from tests.support.waiting import WAIT_SECONDS, wait_until

MACHINES: Final = Path("/run/machines")
"""`open_network` mounts a private file system on /run."""
_PROGRAMS: Final = {
    "systemctl": f'exec {shlex.join([sys.executable, str(Path(__file__).with_name("systemctl.py"))])} "$@"',
    "scp": f'host=${{@: -1}}; host=${{host#root@}}; cp "${{@:1:$#-1}}" {MACHINES}/${{host%:}}/home',
    "installed-coord": f'exec {shlex.join(["env", f"PYTHONPATH={ROOT}", sys.executable])} -m coord "$@"',
    "installed-pip": "cp --remove-destination $(which installed-coord) /opt/coord/bin/coord",
    "sudo": 'exec "$@"',
}
_BOOT: Final = f"""
for directory in /etc /opt /usr/local/bin; do
  mkdir -p upper$directory work$directory
  layers=lowerdir=$directory,upperdir=$PWD/upper$directory,workdir=$PWD/work$directory
  mount -t overlay -o $layers none $directory
done
mount -t tmpfs -o mode=755 none /var/lib
install -d -o prometheus /var/lib/prometheus
rm -rf /etc/coord /opt/coord /usr/local/bin/coord /etc/resolv.conf
echo nameserver {HUB} > /etc/resolv.conf
printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' $(hostname) > /etc/hosts  # as Debian's installer writes it
touch booted
exec sleep infinity
"""


class Machine:
    def __init__(self, network: NamespaceNetwork, name: str) -> None:
        self.name = name
        self._directory = MACHINES / name
        self.home = self._directory / "home"
        self.home.mkdir(parents=True)
        self._install_programs()
        host = network.add_host(name)
        network.names[name] = [host.address]
        boot = ["unshare", "--mount", f"--wd={self._directory}", "sh", "-ec", _BOOT]
        self._pid = host.spawn(boot, self.home / "journal").pid
        wait_until((self._directory / "booted").exists, self.journal)

    def _install_programs(self) -> None:
        (self._directory / "bin").mkdir()
        for name, line in _PROGRAMS.items():
            program = self._directory / "bin" / name
            program.write_text(f"#!/bin/bash\n{line}\n")
            program.chmod(0o755)

    def journal(self) -> str:
        return (self.home / "journal").read_text()

    def shell(self, script: str) -> list[str]:
        """Return the command that runs `script` as root in the checkout, and stops at its first error."""
        enter = ["nsenter", f"--target={self._pid}", "--net", "--uts", "--mount"]
        path = f"{self._directory}/bin:/usr/local/bin:/usr/sbin:{os.defpath}"
        environment = ["env", "-i", f"--chdir={ROOT}", f"HOME={self.home}", f"PATH={path}"]
        return [*enter, *environment, "bash", "-e", "-o", "pipefail", "-c", script]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.shell(script),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=WAIT_SECONDS,
        )

    def run(self, script: str) -> str:
        done = self.attempt(script)
        assert done.returncode == 0, f"on {self.name}:\n{script}\nprinted\n{done.stdout}"
        return done.stdout

    @property
    def server_pid(self) -> int:
        return int((self.home / "coord.service.pid").read_text())

    def lose(self) -> None:
        """Disconnect the machine before its server dies, so that no peer sees a connection close."""
        self.run("ip link set eth0 down")
        os.kill(self.server_pid, signal.SIGKILL)
