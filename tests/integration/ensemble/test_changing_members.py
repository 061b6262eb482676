"""Reconfiguration of real servers with kazoo's `reconfig`, while clients write."""

from __future__ import annotations

import re
import shutil
import threading
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

import pytest

import coord
from tests.integration.ensemble.kazoo_reconfig import change, client
from tests.support.ensemble.processes import TEST_SECONDS, EnsembleProcesses
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.waiting import time_limit, wait_until

pytestmark = pytest.mark.slow

CHANGEABLE = {"standaloneEnabled": "false", "reconfigEnabled": "true", "skipACL": "yes"}


class Members:
    """Servers by their ids. Each starts with a zoo.cfg that lists the members of that time, and itself."""

    def __init__(self, directory: Path, extra: Mapping[str, str] = CHANGEABLE) -> None:
        self.directory = directory
        self.extra = {"minSessionTimeout": "60000", "maxSessionTimeout": "120000", **extra}
        self.servers: dict[int, ServerProcess] = {}
        self.lines: dict[int, str] = {}

    def start(self, one: int, beside: Collection[int] = (), *, listens_on: str = HOST) -> None:
        server = ServerProcess(self.directory / str(one), self.extra, implementation=Implementation.COORD)
        self.lines[one] = f"{HOST}:{free_port()}:{free_port()};{HOST}:{server.port}"
        server.config |= {f"server.{other}": self.lines[other] for other in beside}
        server.config[f"server.{one}"] = self.lines[one].replace(HOST, listens_on, 1)
        (server.directory / "data").mkdir()
        (server.directory / "data" / "myid").write_text(str(one))
        self.servers[one] = server
        server.start()

    def server_line(self, one: int) -> str:
        return f"server.{one}={self.lines[one]}"

    @property
    def hosts(self) -> str:
        return ",".join(server.hosts for server in self.servers.values())

    def end(self) -> None:
        for server in self.servers.values():
            server.kill()


@pytest.fixture
def members(tmp_path: Path) -> Iterator[Members]:
    members = Members(tmp_path)
    try:
        yield members
    finally:
        members.end()


class Load:
    """Writes znodes one at a time until it is stopped. `done` has the acknowledged ones."""

    def __init__(self, hosts: str) -> None:
        self._over = threading.Event()
        self.done: list[str] = []
        self.error: Exception | None = None
        self._hosts = hosts
        self._thread = threading.Thread(target=self._write)

    def _write(self) -> None:
        with client(self._hosts) as zk:
            try:
                while not self._over.wait(0.01):  # the pause leaves CPU time for starting members
                    path = f"/load-{len(self.done)}"
                    zk.retry(zk.ensure_path, path)
                    self.done.append(path)
            except Exception as error:
                self.error = error

    def more(self) -> None:
        """Wait until some more writes are done."""
        enough = len(self.done) + 20
        wait_until(lambda: len(self.done) >= enough or self.error, "20 more writes")

    def __enter__(self) -> Load:
        self._thread.start()
        return self

    def __exit__(self, *exception: object) -> None:
        self._over.set()
        self._thread.join()


def test_a_server_becomes_an_ensemble_of_three_and_five_under_load(members: Members) -> None:
    members.start(1)
    with client(members.hosts) as zk:
        zk.create("/first", b"1")
    for member_id in (2, 3):
        members.start(member_id, beside=range(1, member_id))
        assert change(members.servers[1].hosts, joining=members.server_line(member_id)) == list(
            range(1, member_id + 1)
        )
    with Load(members.hosts) as load:
        load.more()
        for member_id in (4, 5):
            members.start(member_id, beside=range(1, member_id))
        joining = ",".join(members.server_line(member_id) for member_id in (4, 5))
        assert change(members.servers[1].hosts, joining=joining) == [1, 2, 3, 4, 5]
        load.more()
        assert change(members.hosts, leaving="1,2,3") == [4, 5]
        load.more()
    assert load.error is None
    for member_id in (1, 2, 3):
        members.servers.pop(member_id).kill()
    with client(members.hosts) as zk:
        zk.sync("/")
        assert {"first", *(path[1:] for path in load.done)} <= set(zk.get_children("/"))
        zk.create("/last", b"")
    for member_id in (4, 5):  # the log lists the members; zoo.cfg still has all five
        members.servers[member_id].kill()
    for member_id in (4, 5):
        members.servers[member_id].spawn()
    with client(members.hosts) as zk:
        assert zk.exists("/last")


@pytest.fixture(scope="module")
def grown(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Members]:
    """An ensemble that has grown from one member to three. The zoo.cfg of member 1 lists only itself."""
    members = Members(tmp_path_factory.mktemp("grown"))
    try:
        members.start(1)
        for member_id in (2, 3):
            members.start(member_id, beside=range(1, member_id))
        joining = ",".join(members.server_line(member_id) for member_id in (2, 3))
        assert change(members.servers[1].hosts, joining=joining) == [1, 2, 3]
        with client(members.hosts) as zk:
            zk.retry(zk.ensure_path, "/there")
        yield members
    finally:
        members.end()


def test_editing_zoo_cfg_does_not_make_a_second_ensemble(grown: Members) -> None:
    """Server lines only bootstrap an ensemble. Later they are merely compared, and a warning gives the right
    ones."""
    alone = grown.servers[1]
    alone.restart()
    with client(alone.hosts) as zk:
        data, _ = zk.get("/zookeeper/config")
        assert data.count(b"server.") == 3
    warning = re.findall("are ignored right_lines=(.*)", alone.tail())[-1]
    assert re.findall(r"server\.\d", warning) == ["server.1", "server.2", "server.3"]


@pytest.mark.parametrize("machine", ["the old machine", "a new machine"])
def test_an_initial_member_with_a_new_disk_finds_the_grown_ensemble(grown: Members, machine: str) -> None:
    """Its zoo.cfg lists only itself. The old machine has the saved member list; a new one must be contacted
    by the others."""
    founder = grown.servers[1]
    wait_until((founder.directory / "zoo.cfg.members").exists, "the founder stores the configuration")
    founder.kill()
    shutil.rmtree(founder.directory / "data" / "coord")
    if machine == "a new machine":
        (founder.directory / "zoo.cfg.members").unlink()
    founder.start()
    with client(founder.hosts) as zk:
        assert zk.exists("/there")


@pytest.mark.nightly
def test_a_member_moves_to_another_address_and_a_disk_is_replaced(members: Members) -> None:
    members.start(1)
    for member_id in (2, 3):
        members.start(member_id, beside=range(1, member_id))
        change(members.servers[1].hosts, joining=members.server_line(member_id))
    with Load(members.hosts) as load:
        load.more()
        members.servers.pop(3).kill()
        members.directory = members.directory / "elsewhere"
        members.start(3, beside=[1, 2])
        moved = members.server_line(3)
        assert change(members.servers[1].hosts, joining=moved) == [1, 2, 3]
        load.more()
        members.servers[2].kill()
        load.more()
    assert load.error is None
    with client(members.servers[3].hosts) as zk:
        assert moved.partition(";")[0] in zk.get("/zookeeper/config")[0].decode()


def test_a_new_member_without_an_address_is_reached_where_it_came_from(members: Members) -> None:
    """As usual in containers, the member's own line has the address of all interfaces."""
    members.start(1)
    members.start(2, beside=[1], listens_on="0.0.0.0")
    assert "server.2=ADDRESS:" in members.servers[2].tail(), "what to ask for, but for what only others know"
    assert change(members.hosts, joining=members.server_line(2)) == [1, 2]


@pytest.mark.nightly
async def test_initial_members_that_lost_their_disks_find_a_leader_that_joined_later(tmp_path: Path) -> None:
    """Their zoo.cfg does not list the leader. Only one of the two is still a member."""
    with time_limit("the end of the test", TEST_SECONDS):
        async with EnsembleProcesses(tmp_path, 3, CHANGEABLE, spares=2) as ensemble:
            async with coord.connect(ensemble.hosts()) as zk:
                await ensemble.change_members(zk, {1: "observer", 4: "participant", 5: "participant"})
            assert await ensemble.leader((4, 5))
            for member_id in (1, 2):
                ensemble.kill(member_id)
                ensemble.wipe(member_id)
                ensemble.spawn(member_id)
            await ensemble.until_all_serve(20)
