"""A server does not start while its data volume is absent. The mounts are real, in a namespace."""

from __future__ import annotations

import subprocess
import sys
import textwrap

import pytest

from tests.integration.server.test_free_space import namespaces
from tests.support.waiting import WAIT_SECONDS

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not namespaces(), reason="real mounts need `unshare -rnm`, which does not work here"),
]

PRELUDE = """
import os, shutil, subprocess, sys
from pathlib import Path
from coord.config.loading import load_config
from coord.server.startup.recovery import recover

record = Path("zoo.cfg.members.mount")

def shell(command):
    subprocess.run(command, shell=True, check=True)

def configure(data_dir, *lines):
    Path("zoo.cfg").write_text("\\n".join([f"dataDir={data_dir}", "clientPort=2181", *lines]))

def start():
    with recover(load_config(Path("zoo.cfg"))):
        pass

def refusal(*options):
    before = sorted(Path().rglob("*"))
    command = [sys.executable, "-m", "coord", "serve", "--until-input-ends", *options, "zoo.cfg"]
    server = subprocess.run(command, input="", capture_output=True, text=True)
    assert server.returncode == 1, server
    assert sorted(Path().rglob("*")) == before
    return server.stderr

shell("ip link set lo up && mkdir disk volume && mount -t tmpfs none disk && mount --bind disk volume")
configure("volume/data")
"""

SCENARIOS = {
    "a standalone server waits for its volume": """
        start()
        shell("umount volume")
        assert f"a volume at {Path('volume').resolve()}," in refusal()
        assert "nothing is mounted there" in refusal("--take-over")
        shell("mount --bind disk volume")
        start()
    """,
    "so does a member": """
        shell("mkdir volume/data && echo 1 > volume/data/myid")
        configure("volume/data", *(f"server.{n}=127.0.0.1:288{n}:388{n}" for n in (1, 2, 3)))
        start()
        shell("umount volume")
        assert "nothing is mounted there" in refusal(), "even if myid is on the volume"
        shell("mkdir volume/data && echo 1 > volume/data/myid")
        assert "nothing is mounted there" in refusal()
    """,
    "a restore does not write below the mount point": """
        start()
        shell("umount volume")
        command = [sys.executable, "-m", "coord", "restore", "disk/data", "zoo.cfg"]
        assert "nothing is mounted there" in subprocess.run(command, capture_output=True, text=True).stderr
        assert not os.listdir("volume")
    """,
    "a link leads to the volume": """
        shell("mkdir volume/data && ln -s volume/data link")
        configure("link")
        start()
        shell("umount volume")
        assert "nothing is mounted there" in refusal()
    """,
    "a bind mount like that of systemd is not the volume": """
        start()
        shell("umount volume && mount --bind volume volume")
        assert "nothing is mounted there" in refusal()
    """,
    "the advice starts from scratch": """
        start()
        shell("umount volume")
        shell(refusal().split("`")[1])
        start()
        assert not record.exists()
    """,
    "an emptied directory starts from scratch": """
        start()
        shutil.rmtree("volume/data")
        start()
    """,
    "another dataDir starts, and deletes the file": """
        start()
        shell("umount volume")
        configure("volume-2")
        start()
        assert not record.exists()
    """,
    "stale files below the mount point are not served": """
        start()
        shell("umount volume && cp -a disk/data volume")
        assert "any files in volume/data may be stale" in refusal()
        shell("mount --bind disk volume")
        start()
    """,
    "stale files are neither salvaged nor exported": """
        start()
        shell("umount volume && cp -a disk/data volume")
        for arguments in (["salvage", "--write"], ["migrate", "--to-zookeeper", "back"]):
            command = [sys.executable, "-m", "coord", *arguments, "zoo.cfg"]
            assert "may be stale" in subprocess.run(command, capture_output=True, text=True).stderr
    """,
    "data that has left the volume starts after the advice": """
        start()
        shell("umount volume && cp -a disk/data volume && rm -r disk/data")
        shell(refusal().split("`")[1])
        start()
        assert not record.exists()
    """,
    "data that has moved to another dataDir starts": """
        start()
        shell("umount volume && mv disk/data moved")
        configure("moved")
        start()
    """,
    "data that has moved to another volume at the same path starts": """
        start()
        shell("mkdir new && mount -t tmpfs none new && cp -a disk/data new")
        shell("umount volume && mount --bind new volume")
        start()
    """,
    "the member list may have a volume of its own, as in a pod": """
        shell("mkdir members && mount -t tmpfs none members")
        configure("volume/data", "membersFile=members/list")
        start()
        assert Path("members/list.mount").exists()
        start()
    """,
    "an unreadable file is not taken for a missing one": """
        record.mkdir()
        assert "is unreadable" in refusal()
        shell("rmdir zoo.cfg.members.mount")
        start()
        record.unlink()
        record.mkdir()
        assert "is unreadable" in refusal(), "even if the server has data"
    """,
    "a read-only directory does not prevent the start": """
        shell("mkdir etc && mount -t tmpfs -o ro none etc")
        configure("volume/data", "membersFile=etc/list")
        start()
        assert not os.listdir("etc")
    """,
}


@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=SCENARIOS)
def test_a_start(tmp_path, scenario):
    command = ["unshare", "-rnm", sys.executable, "-c", PRELUDE + textwrap.dedent(scenario)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert done.returncode == 0, done.stderr
