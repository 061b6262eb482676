"""Stands in for the machines of the runbook, so that its commands can run as written on one machine.

Each machine is a directory, and has ports of its own on the loopback interface. In a command, the page's
paths and host names are replaced by these. `systemctl` and `journalctl` act on a child process and its log.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Final, Self

import yaml

from tests.repository.docs.documents import ROOT
from tests.support.certificates import Authority
from tests.support.servers import free_port, free_ports
from tests.support.waiting import WAIT_SECONDS, wait_until

PASSWORD: Final = "secret"
SUPERUSER: Final = "DigestAuthenticationProvider.superDigest=super:lK75jTNcA+U9vtVEw5vB51mj/w4="
DEPLOYMENTS: Final = {
    "systemd/zoo.cfg": "static",
    "kubernetes/coord.yaml": "static",
    "kubernetes/scalable.yaml": "joined",
}
"""The files in contrib/ that have a zoo.cfg, and the kind of their members."""
_MACHINE_PATHS: Final = re.compile(r"/(?:etc/coord|var/lib/coord|mnt/copy)")
_ENVIRONMENT: Final = {
    **os.environ,
    "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
    "PYTHONPATH": str(ROOT),
}


def shipped_settings(deployment: str) -> dict[str, str]:
    """Return the settings of a file in contrib/, with the lines for an ensemble enabled."""
    text = (ROOT / "contrib" / deployment).read_text()
    if deployment.endswith(".yaml"):
        text = next(yaml.safe_load_all(text))["data"]["zoo.cfg"]
    return dict(re.findall(r"^(?:#(?=server\.|memberSecretFile))?([\w.]+)=(.*)", text, re.MULTILINE))


class Machine:
    def __init__(self, directory: Path, host: str, authority: Authority | None) -> None:
        """The other members reach this one at `host`. If there is an `authority`, they use TLS."""
        self.name, self.directory = directory.name, directory
        self._host, self._authority = host, authority
        client, peer, election, self.admin_port = free_ports(4)
        self.client_port = client
        self.client_address = f"127.0.0.1:{client}"
        self.election_address = f"{host}:{election}"
        self.member_address = f"{host}:{peer}:{election}"
        self.zoo_cfg = directory / "etc/coord/zoo.cfg"
        self.data_dir = directory / "var/lib/coord"
        self.members_file = directory / "var/lib/coord-members/list"
        self.log = directory / "journal"
        self.options: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def address(self) -> str:
        return f"{self.member_address};{self.client_address}"

    def install(self, members: list[Machine], secret: str, deployment: str) -> None:
        """Install the zoo.cfg of one of the `DEPLOYMENTS` as its guide says, except for `myid`."""
        for directory in (self.zoo_cfg.parent, self.data_dir, self.members_file.parent):
            directory.mkdir(parents=True)
        secret_file = self.zoo_cfg.with_name("secret")
        secret_file.touch(0o600)
        secret_file.write_text(secret)
        values = {
            "dataDir": self.data_dir,
            "memberSecretFile": secret_file,
            "clientPort": self.client_port,
            "admin.serverPort": self.admin_port,
            "admin.serverAddress": "127.0.0.1",
            "quorumListenOnAllIPs": "false",
            **{f"server.{number}": member.member_address for number, member in enumerate(members, 1)},
        }
        lines = [f"membersFile={self.members_file}", "clientPortAddress=127.0.0.1"]
        for key, value in shipped_settings(deployment).items():
            _, separator, client_port = value.partition(";")
            assert not separator, f"the runbook's lines lack the client port {client_port} of {key}"
            if key != "membersFile":
                lines.append(f"{key}={values.get(key, value)}")
        if self._authority is not None:
            lines += [
                "sslQuorum=true",
                f"ssl.quorum.keyStore.location={self._authority.issue(self._host)}",
                f"ssl.quorum.trustStore.location={self._authority.file}",
            ]
        if DEPLOYMENTS[deployment] == "joined":
            names = ",".join(member.election_address for member in members)
            self.options = ["--join", names, "--advertise", self.address]
        self.zoo_cfg.write_text("\n".join(lines) + "\n")

    def replace_setting(self, line: str) -> None:
        key = line.partition("=")[0]
        kept = [other for other in self.zoo_cfg.read_text().splitlines() if not other.startswith(f"{key}=")]
        self.zoo_cfg.write_text("\n".join([*kept, line]) + "\n")

    def start(self) -> None:
        assert self.process is None, f"{self.name} is already running"
        with self.log.open("wb") as log:
            command = ["coord", "serve", str(self.zoo_cfg), *self.options]
            self.process = subprocess.Popen(command, env=_ENVIRONMENT, stderr=log)

    def is_ready(self) -> bool:
        with suppress(OSError), closing(HTTPConnection("127.0.0.1", self.admin_port, WAIT_SECONDS)) as admin:
            admin.request("GET", "/ready")
            return admin.getresponse().status == 200
        return False

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self.process is not None:
            self.process.send_signal(how)
            self.process.wait(WAIT_SECONDS)
            self.process = None


class Site:
    """All machines. They share the directory /backup, so nothing has to be copied between them."""

    def __init__(self, directory: Path, *, ssl_quorum: bool = False) -> None:
        names = ("zk1", "zk2", "zk3", "zk4", "staging1", "staging2", "staging3")
        hosts = dict.fromkeys(names, "127.0.0.1")
        authority = None
        if ssl_quorum:
            authority = Authority(directory)
            hosts["zk4"] = "localhost"  # Its certificate must not be valid for the machine that it replaces.
        self.machines = {name: Machine(directory / name, host, authority) for name, host in hosts.items()}
        self._backups = directory / "backup"
        self._backups.mkdir()
        self._spare_port = str(free_port())
        self._token = ""
        self._highest_token = 0
        self._background: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        with ExitStack() as stack:
            stack.callback(self._end_background)
            for machine in self.machines.values():
                stack.callback(machine.stop, signal.SIGKILL)

    def run(self, machine: Machine, command: str) -> tuple[int, str]:
        """Run one of the page's commands. Return its exit status, and its output in the page's terms."""
        if command == "systemctl stop coord":
            machine.stop()
        elif command == "systemctl start --no-block coord":
            machine.start()
        elif command == "systemctl restart coord":
            machine.stop()
            machine.start()
            wait_until(machine.is_ready, f"{machine.name} is ready")
        elif command == "kill $!":
            self._end_background()
        elif command.endswith(" &"):
            shell = ["bash", "-c", "exec " + self.to_actual(machine, command.removesuffix(" &"))]
            self._background = subprocess.Popen(shell, cwd=machine.directory, env=_ENVIRONMENT)
        else:
            return self._run_in_shell(machine, command)
        return 0, ""

    def _run_in_shell(self, machine: Machine, command: str) -> tuple[int, str]:
        done = subprocess.run(
            ["bash", "-o", "pipefail", "-c", self.to_actual(machine, command)],
            cwd=machine.directory,
            env=_ENVIRONMENT,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=WAIT_SECONDS,
        )
        if token := re.search(r"--token (\w+)", done.stdout):
            self._token = token[1]
        if highest := re.search(r"highest possible fencing token: (\d+)", done.stdout):
            self._highest_token = max(self._highest_token, int(highest[1]))
        return done.returncode, self._to_documented(machine, done.stdout)

    def _end_background(self) -> None:
        if self._background is not None:
            with suppress(ProcessLookupError):
                self._background.terminate()
            self._background.wait(WAIT_SECONDS)
            self._background = None

    def to_actual(self, machine: Machine, text: str) -> str:
        text = re.sub(r"\b2185\b", self._spare_port, text)
        text = re.sub(r"\b(\w+):2888:3888", lambda match: self.machines[match[1]].member_address, text)
        text = re.sub(r"\b(?:zk|staging)\d\b", lambda match: self.machines[match[0]].client_address, text)
        text = text.replace("PASSWORD", PASSWORD).replace("TOKEN", self._token)
        text = text.replace("HIGHEST", str(self._highest_token))
        text = text.replace("/backup/", f"{self._backups}/")
        text = _MACHINE_PATHS.sub(lambda match: f"{machine.directory}{match[0]}", text)
        return re.sub(r"journalctl -u coord --since \S+", f"cat {machine.log}", text)

    def _to_documented(self, machine: Machine, text: str) -> str:
        text = text.replace(str(machine.directory), "").replace(str(self._backups), "/backup")
        for name, other in self.machines.items():
            text = text.replace(other.member_address, f"{name}:2888:3888")
            text = re.sub(rf"{other.client_address}\b", f"{name}:2181", text)
        return text
