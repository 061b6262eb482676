"""Stands in for `systemctl` on a machine without a running systemd. It runs a unit's commands as its user.

It applies the unit's user, umask, environment file and state directories, but not its sandbox. A service's
output goes to the file `journal` in the home directory.
"""

from __future__ import annotations

import os
import pwd
import re
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

DIRECTORIES = (Path("/etc/systemd/system"), Path("/lib/systemd/system"))


class Unit:
    def __init__(self, name: str) -> None:
        self._name = name if "." in name else f"{name}.service"
        files = [directory / self._name for directory in DIRECTORIES]
        self._text = next(file for file in files if file.exists()).read_text()
        self._pid_file = Path.home() / f"{self._name}.pid"

    def _values(self, key: str) -> list[str]:
        return re.findall(rf"^{key}=(.*)", self._text, re.MULTILINE)

    def start(self, *, waits: bool) -> None:
        if self._name.endswith(".timer"):
            return
        if self._values("Type") == ["oneshot"]:
            for line in self._values("ExecStart"):
                if self._spawn(line).wait():
                    sys.exit(f"{self._name} has failed")
            return
        (line,) = self._values("ExecStart")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind(f"\0{self._name}")
            self._pid_file.write_text(str(self._spawn(line).pid))
            while waits and self._values("Type") == ["notify"] and b"READY=1" not in manager.recv(4096):
                pass

    def stop(self) -> None:
        with suppress(FileNotFoundError, ProcessLookupError):
            process = os.pidfd_open(int(self._pid_file.read_text()))
            signal.pidfd_send_signal(process, signal.SIGTERM)
            select.select([process], [], [])
        self._pid_file.unlink(missing_ok=True)

    def _spawn(self, line: str) -> subprocess.Popen[bytes]:
        (name,) = self._values("User")
        user = pwd.getpwnam(name)
        self._create_state_directories(user)
        environment = self._environment()
        line = re.sub(r" \$(\w+)$", lambda match: f" {environment[match[1]]}", line)
        with (Path.home() / "journal").open("ab") as journal:
            return subprocess.Popen(
                shlex.split(line.replace("$$", "$").replace("%%", "%")),
                cwd="/",
                env=environment,
                user=user.pw_uid,
                group=user.pw_gid,
                extra_groups=[],
                umask=int((self._values("UMask") or ["022"])[0], 8),
                stdin=subprocess.DEVNULL,
                stdout=journal,
                stderr=journal,
            )

    def _create_state_directories(self, user: pwd.struct_passwd) -> None:
        """Like systemd, this changes the owner of the contents only if the directory has another owner."""
        for name in " ".join(self._values("StateDirectory")).split():
            directory = Path("/var/lib", name)
            directory.mkdir(exist_ok=True)
            directory.chmod(int(self._values("StateDirectoryMode")[0], 8))
            if directory.stat().st_uid != user.pw_uid:
                for path in (directory, *directory.rglob("*")):
                    os.chown(path, user.pw_uid, user.pw_gid)

    def _environment(self) -> dict[str, str]:
        environment = {"PATH": os.defpath, "NOTIFY_SOCKET": f"@{self._name}"}
        for file in self._values("EnvironmentFile"):
            with suppress(FileNotFoundError):
                lines = shlex.split(Path(file.removeprefix("-")).read_text(), comments=True)
                environment.update(line.split("=", 1) for line in lines)
        return environment


def main(verb: str, *arguments: str) -> None:
    if verb == "enable":
        subprocess.run([shutil.which("systemctl", path=os.defpath), "--root=/", verb, *arguments], check=True)
        return
    if verb == "daemon-reload":  # each command reads the units again
        return
    assert verb in ("start", "stop", "restart"), verb
    for unit in (Unit(name) for name in arguments if name != "--no-block"):
        if verb != "start":
            unit.stop()
        if verb != "stop":
            unit.start(waits="--no-block" not in arguments)


if __name__ == "__main__":
    main(*sys.argv[1:])
