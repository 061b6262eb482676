"""The volumes and the zoo.cfg of a standalone server, and the ways in which an operator rearranges them.

Each volume is a directory in ``disks``: ``data`` is dataDir, ``logdir`` is dataLogDir, and ``log`` and
``snapshots`` are the targets of links. While a volume is not mounted, its files are in ``NAME.unmounted``.
Whatever the operator moves aside stays in ``disks``, too. A change that does not apply does nothing.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from tests.support.servers import HOST, free_port

KEY = re.compile(r"key-\d{4}")
"""Each write creates a znode with a unique name, which can be found in a file of any format."""

COPY_COMMANDS = {
    "cp": 'cp -r "$0/." "$1"',
    "archive": 'cp -a "$0/." "$1"',
    "tar": 'tar -C "$0" -c . | tar -C "$1" -x',
    "files": 'cp -a "$0/." "$1" && find "$1" -mindepth 1 -type d -empty -delete',  # like git or S3
    "follow": 'cp -rL "$0/." "$1"',
}


def shell(command: str, *arguments: Path) -> None:
    """Run a command and ignore its failure, as a careless operator does."""
    subprocess.run(["sh", "-c", command, *arguments], capture_output=True, check=False)


class Machine:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.disks = root / "disks"
        self.data_dir = self.disks / "data"
        self.data_log_dir = self.disks / "logdir"
        self.config = root / "zoo.cfg"
        self.port = free_port()
        self.unmounted: set[str] = set()
        self.log_is_separate = False
        """Whether the log really is in dataLogDir, whatever zoo.cfg says."""
        self.data_dir.mkdir(parents=True)
        self.configure(has_data_log_dir=False)

    def configure(self, *, has_data_log_dir: bool) -> None:
        self.has_data_log_dir = has_data_log_dir
        settings = {
            "dataDir": self.data_dir,
            "clientPort": self.port,
            "clientPortAddress": HOST,
            "admin.enableServer": "false",
            "snapCount": 12,
        }
        if has_data_log_dir:
            settings["dataLogDir"] = self.data_log_dir
        self.config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))

    @property
    def is_misconfigured(self) -> bool:
        return self.has_data_log_dir != self.log_is_separate

    @property
    def mistakes(self) -> list[str]:
        """What the operator must correct before the server can see all of its files."""
        return sorted(self.unmounted) + (["dataLogDir"] if self.is_misconfigured else [])

    def keys_on_disk(self) -> set[str]:
        """Return the writes that exist on any volume, mounted or not."""
        files = [Path(top, name) for top, _, names in os.walk(self.disks) for name in names]
        contents = [file.read_text("latin-1") for file in files if file.is_file()]
        return {key for text in contents for key in KEY.findall(text)}

    def _path_of(self, name: str) -> Path:
        parent = self.data_log_dir if name == "log" and self.log_is_separate else self.data_dir
        return parent / "coord" / name

    def _directories(self) -> list[Path]:
        return [directory for directory in (self.data_dir, self.data_log_dir) if directory.exists()]

    def _new_directory(self, purpose: str) -> Path:
        return Path(tempfile.mkdtemp(prefix=f"{purpose}.", dir=self.disks))

    def _move_aside(self, path: Path) -> None:
        path.rename(self._new_directory("aside") / path.name)

    # -- volumes --------------------------------------------------------------------------------------

    def link(self, name: str, style: str) -> None:
        """Move `log` or `snapshots` to a volume of its own, and leave an absolute or a relative link."""
        path = self._path_of(name)
        volume = self.disks / name
        if self.mistakes or path.is_symlink() or not path.parent.exists():
            return
        if volume.exists():  # A salvage or a copy has ended its use.
            self._move_aside(volume)
        path.mkdir(exist_ok=True)
        path.rename(volume)
        path.symlink_to(volume if style == "absolute" else os.path.relpath(volume, path.parent))

    def links(self) -> set[str]:
        return {name for name in ("log", "snapshots") if self._path_of(name).is_symlink()}

    def recreate_link(self, name: str) -> None:
        path = self._path_of(name)
        if path.exists():
            self._move_aside(path)
        path.symlink_to(self.disks / name)

    def unmount(self, name: str, mount_point: str) -> None:
        """Boot without a volume, whose mount point is then ``empty`` or ``absent``."""
        volume = self.disks / name
        has_data = any(volume.rglob("log.0*")) or any(volume.rglob("snapshot.0*"))
        if self.mistakes or not has_data or not self._can_be_missed(name):
            return
        volume.rename(self.disks / f"{name}.unmounted")
        if mount_point == "empty":
            volume.mkdir()
        self.unmounted.add(name)

    def _can_be_missed(self, name: str) -> bool:
        """Whether the server uses the volume and has files elsewhere. Otherwise it looks new."""
        if name == "data":
            return (self.data_log_dir / "coord/owner").exists()
        if name == "logdir":
            return self.log_is_separate
        return self._path_of(name).is_symlink()

    def mount(self) -> None:
        """Mount all volumes, which hides whatever has been written to their mount points."""
        for name in self.unmounted:
            volume = self.disks / name
            if volume.exists():
                self._move_aside(volume)
            (self.disks / f"{name}.unmounted").rename(volume)
        self.unmounted.clear()

    def toggle_data_log_dir(self, how: str) -> None:
        """Set or unset dataLogDir. The log is ``moved``, stays ``unmoved``, or only its ``files`` move."""
        old = self._path_of("log")
        if self.mistakes or not old.exists():
            return
        self.configure(has_data_log_dir=not self.has_data_log_dir)
        if how == "unmoved":
            return
        self.log_is_separate = self.has_data_log_dir
        new = self._path_of("log")
        if new.is_symlink() or new.exists():
            self._move_aside(new)
        new.parent.mkdir(parents=True, exist_ok=True)
        if how == "files":
            new.mkdir()
            for file in old.iterdir():
                file.rename(new / file.name)
        else:
            old.rename(new)
        if not self.has_data_log_dir:
            self._move_aside(self.data_log_dir / "coord")

    # -- copies ---------------------------------------------------------------------------------------

    def replace_disks(self, tool: str) -> None:
        """Copy each directory to a new disk, and discard the original."""
        for directory in self._directories():
            copy = self._new_directory("new")
            shell(COPY_COMMANDS[tool], directory, copy)
            shutil.rmtree(directory)
            copy.rename(directory)

    def clone(self) -> Machine:
        """Return a second machine with a copy of each directory. The copy has the same links."""
        clone = Machine(Path(tempfile.mkdtemp(dir=self.root)))
        for directory in self._directories():
            shell('cp -r "$0" "$1"', directory, clone.disks)
        clone.configure(has_data_log_dir=self.has_data_log_dir)
        return clone

    def copy_for_restore(self) -> Path:
        """Return a directory with a copy of all of the server's files."""
        copy = self._new_directory("copy")
        shell('cp -rL "$0" "$1"', self.data_dir / "coord", copy)
        if self.log_is_separate:
            shutil.copytree(self._path_of("log"), copy / "coord/log", dirs_exist_ok=True)
        return copy

    def make_room(self, how: str) -> None:
        """Either ``move`` the server's directories away, or ``empty`` them and keep their links."""
        for directory in filter(Path.exists, (self.data_dir / "coord", self.data_log_dir / "coord")):
            if how == "move":
                self._move_aside(directory)
                continue
            for entry in directory.iterdir():
                is_working_link = entry.is_symlink() and entry.exists()
                for path in entry.iterdir() if is_working_link else [entry]:
                    self._move_aside(path)
