"""Runs every procedure of the runbook as written, on each configuration in contrib/, with a Curator client.

The page has only the operator's steps. The set-up, the failures and the final checks are here. As for a
reader, a step's text says where it applies: it may begin with **Static.** or **Joined.**, and "on `zk1` and
`zk2`" names its machines. A command must succeed and print the lines that the page shows, among others.
"""

from __future__ import annotations

import re
import shutil
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from coord.storage.metadata_files import load_epochs, save_epochs
from tests.interop.curator.bystander import bystander
from tests.interop.curator.driver import missing_curator
from tests.repository.docs.documents import Block, Command, blocks, commands, pattern_of
from tests.repository.docs.runbook_machines import DEPLOYMENTS, SUPERUSER, Machine, Site
from tests.repository.docs.runbook_steps import REPEATABLE, TEXT, steps_of
from tests.support.waiting import wait_until

PRODUCTION = ("zk1", "zk2", "zk3")
STAGING = ("staging1", "staging2", "staging3")
LOST_MEMBER = "A lost member"
RESTORE = "Restore from a backup"
SUPERUSER_SECTION = "Define the superuser"
"""The only procedure that is in ensemble.md, and not in the runbook."""
LOST_QUORUM = "A lost quorum"
COPIED_DIRECTORY = "One of two directories is a copy"
ADD_SUPERUSER_LINE = (
    'echo "DigestAuthenticationProvider.superDigest=super:'
    '$(printf super:PASSWORD | openssl sha1 -binary | base64)" >> /etc/coord/zoo.cfg'
)
RECONFIG = "COORD_AUTH=digest:super:PASSWORD coord --server zk1 reconfig"
AHEAD_OF_THE_CLOCK = 1 << 62
"""A token that a restore grants in 2043."""


class Drill:
    """A healthy ensemble, on which a test causes a failure and then follows the page."""

    def __init__(self, site: Site, deployment: str, *, has_superuser: bool = True) -> None:
        self.site, self.deployment = site, deployment
        self.kind = DEPLOYMENTS[deployment]
        self.is_joined = self.kind == "joined"
        self._has_superuser = has_superuser
        self.zk1, self.zk2, self.zk3 = self.production = self.install(PRODUCTION, "production's secret")
        self.zk1.start()
        self.zk2.start()
        if self.is_joined:  # The third starts later, so that each machine gets the id in its name.
            self.type("coord init --expect 2 /etc/coord/zoo.cfg")
            self.type("coord --server zk1 config", "server.2=…")
        self.zk3.start()
        self.type("coord --server zk1 --timeout 60 create /orders 17")
        self.check_healthy(PRODUCTION, "17")

    def install(self, names: tuple[str, ...], secret: str) -> list[Machine]:
        machines = [self.site.machines[name] for name in names]
        for number, machine in enumerate(machines, 1):
            machine.install(machines, secret, self.deployment)
            if self._has_superuser:
                machine.replace_setting(SUPERUSER)
            if not self.is_joined:
                (machine.data_dir / "myid").write_text(f"{number}\n")
        return machines

    def type(self, command: str, expected: str = "", on: Machine | None = None) -> str:
        printed = ""

        def succeeds() -> bool:
            nonlocal printed
            status, printed = self.site.run(on or self.zk1, command)
            # These commands fail if a member does not serve, or if its disk has lost writes.
            is_diagnosis = command.endswith(" members") or "the disk once held" in expected
            return (status == 0 or is_diagnosis) and bool(re.search(pattern_of(expected), printed))

        def describe() -> str:
            return f"{command}\nprinted\n{printed}\nand not\n{expected}"

        if REPEATABLE.match(command):
            wait_until(succeeds, describe, interval=0.5)
        else:
            assert succeeds(), describe()
        return printed

    def follow(self, section: str, first: int = 1, last: int = 99, prefix: str = "zk") -> None:
        """Run these steps of a section, on the machines whose names begin with `prefix`."""
        for step in steps_of(section):
            if first <= step.number <= last and step.applies_to(self.kind):
                for name in step.machines:
                    self._run(step.block, self.site.machines[name.replace("zk", prefix)])

    def _run(self, block: Block, machine: Machine) -> None:
        if block.language == "properties":
            machine.replace_setting(self.site.to_actual(machine, block.text.strip()))
        else:
            for command in commands(block.text):
                self.type(command.text, command.expected, machine)

    def check_healthy(self, names: tuple[str, ...], orders: str) -> None:
        """Wait until exactly these machines are the voters, and all of them serve the data."""

        def voters() -> list[str]:
            config = self.type(f"coord --server {names[0]} config")
            return sorted(re.findall(r"=(\S+?):[\d:]+participant", config))

        wait_until(lambda: voters() == sorted(names), f"the voters are {names}", interval=0.5)
        for name in names:
            self.type(f"coord --server {name} get /orders", orders)

    def check_fault_tolerance(self) -> None:
        """Stop the leader of each ensemble, and write. If only one member votes, it is the leader."""
        for names in ((*PRODUCTION, "zk4"), STAGING):
            if running := [name for name in names if self.site.machines[name].process is not None]:
                for name in running:
                    wait_until(self.site.machines[name].is_ready, f"{name} is ready")
                servers = ",".join(running)
                members = self.type(f"coord --server {servers} members", "…  leader  …")
                self.site.machines[re.search(r"(\w+):2181 +leader", members)[1]].stop(signal.SIGKILL)
                self.type(f"coord --server {servers} set /orders 19")

    def next_token(self) -> int:
        """Write, and return the zxid, which a lock would have granted as its token."""
        self.type("coord --server zk1 set / token")
        return int(re.search(r"mZxid = (\w+)", self.type("coord --server zk1 stat /"))[1], 16)


def define_superuser(drill: Drill) -> None:
    """Without the password, a client can neither reconfigure nor give itself the permission."""
    for machine in drill.production:
        drill.type(ADD_SUPERUSER_LINE, on=machine)
        drill.type("systemctl restart coord", on=machine)
    for attempt in (
        "reconfig --remove 3",
        "--auth digest:super:wrong reconfig --remove 3",
        "setacl /zookeeper/config world:anyone:cdrwa",
        "delete /zookeeper/config",
    ):
        status, printed = drill.site.run(drill.zk1, f"coord --server zk1 {attempt}")
        assert status != 0, printed
    drill.check_healthy(PRODUCTION, "17")
    drill.type(f"COORD_AUTH=digest:super:PASSWORD coord --server zk1 raise-tokens --above {1000 << 32}")


def lose_zk2_and_install_zk4(drill: Drill) -> None:
    drill.zk2.stop(signal.SIGKILL)
    drill.site.machines["zk4"].install(drill.production, "production's secret", drill.deployment)


def lost_member(drill: Drill) -> None:
    lose_zk2_and_install_zk4(drill)
    drill.follow(LOST_MEMBER)
    drill.check_healthy(("zk1", "zk3", "zk4"), "17")


def lost_disk(drill: Drill) -> None:
    drill.zk2.stop(signal.SIGKILL)
    (drill.zk2.data_dir / "myid").unlink(missing_ok=True)
    drill.follow("A lost disk")
    drill.check_healthy(PRODUCTION, "17")


def copied_directory(drill: Drill) -> None:
    """zk1 has its former dataDir again, but a repair has left all its writes in `log.damaged`."""
    drill.follow(COPIED_DIRECTORY, last=1)
    log_dir = drill.zk1.directory / "var/lib/coord-log"
    drill.zk1.replace_setting(f"dataLogDir={log_dir}")
    (log_dir / "coord" / "log").mkdir(parents=True)
    (drill.zk1.data_dir / "coord" / "log").rename(log_dir / "coord" / "log.damaged")
    drill.follow(COPIED_DIRECTORY, first=2)
    drill.follow(LOST_QUORUM, first=2)
    drill.check_healthy(PRODUCTION, "17")


def full_ensemble(drill: Drill) -> None:
    for machine in drill.production:
        machine.replace_setting("memoryLimitInMb=160")
        drill.type("systemctl restart coord", on=machine)
        drill.check_healthy(PRODUCTION, "17")
    drill.type("coord --server zk1 create /events")
    producer = 'yes "create -s /events/e- $(printf %050000d 0)" | head -n 3000 | coord --server zk1 shell'
    _, printed = drill.site.run(drill.zk1, producer)
    assert "the server's memory is" in printed, printed[-1000:]
    drill.type("coord --server zk1 members", "… its memory is …")
    drill.follow("A full ensemble")
    drill.type("coord --server zk1 create /events")
    drill.check_healthy(PRODUCTION, "17")


def network_partition(drill: Drill) -> None:
    """Two suspended processes stand for machines that zk1 cannot reach."""
    for machine in (drill.zk2, drill.zk3):
        machine.process.send_signal(signal.SIGSTOP)
    drill.follow("A network partition", last=1)
    for machine in (drill.zk2, drill.zk3):
        machine.process.send_signal(signal.SIGCONT)
    drill.follow("A network partition", first=2)
    drill.type("coord --server zk1 set /orders 18")
    drill.check_healthy(PRODUCTION, "18")


def member_without_vote(drill: Drill) -> None:
    """zk2 has the disk of a member that has caught up, but that the leader has not admitted."""
    drill.zk2.stop(signal.SIGKILL)
    drill.zk3.stop(signal.SIGKILL)
    coord_dir = drill.zk2.data_dir / "coord"
    save_epochs(coord_dir, load_epochs(coord_dir)._replace(recovering=True))
    drill.zk2.start()
    if drill.is_joined:
        wait_until(lambda: "without_vote=2" in drill.zk2.log.read_text(), "zk2 logs that it has no vote")
    drill.follow("A member without a vote", first=2 if drill.is_joined else 1)
    drill.type("coord --server zk1 set /orders 18")
    shutil.rmtree(drill.zk3.data_dir / "coord")
    drill.zk3.start()
    wait_until(drill.zk3.is_ready, "the failed member is replaced")
    drill.check_healthy(PRODUCTION, "18")


def lost_quorum(drill: Drill) -> None:
    token = drill.next_token()
    for machine in (drill.zk2, drill.zk3):
        machine.stop(signal.SIGKILL)
        shutil.rmtree(machine.data_dir / "coord")
        (machine.data_dir / "coord").mkdir()
    drill.follow(LOST_QUORUM)
    drill.check_healthy(PRODUCTION, "17")
    assert drill.next_token() > token


def split_brain(drill: Drill) -> None:
    """zk1 is copied while it is the only voter. The copy later starts before the other members."""
    zk1, *others = drill.production
    if drill.is_joined:
        for machine in reversed(others):
            drill.type("coord leave /etc/coord/zoo.cfg", on=machine)
            machine.stop()
    else:
        for machine in drill.production:
            machine.replace_setting("standaloneEnabled=false")  # It allows a single voter.
            drill.type("systemctl restart coord", on=machine)
        drill.type(f"{RECONFIG} --remove 2 --remove 3")
    zk1.stop()
    shutil.copytree(zk1.directory / "var", zk1.directory / "old")
    zk1.start()
    if drill.is_joined:
        for machine in others:
            machine.start()
    else:
        drill.type(f'{RECONFIG} --add "server.2=zk2:2888:3888" --add "server.3=zk3:2888:3888"')
    drill.check_healthy(PRODUCTION, "17")
    drill.type("coord --server zk1 set /orders 18")
    for machine in drill.production:
        machine.stop()
    shutil.rmtree(zk1.directory / "var")
    (zk1.directory / "old").rename(zk1.directory / "var")
    zk1.start()
    drill.type("coord --server zk1 --timeout 60 create /refunds 3")
    drill.type(f"COORD_AUTH=digest:super:PASSWORD coord --server zk1 raise-tokens --above {1000 << 32}")
    token = drill.next_token()
    for machine in others:
        machine.start()
    wait_until(lambda: "has diverged" in zk1.log.read_text(), "the stale member notices the others")
    drill.follow("Split brain")
    drill.check_healthy(PRODUCTION, "18")
    drill.type("coord --server zk1 get /refunds", "3")
    assert drill.next_token() > token


def restore_from_backup(drill: Drill) -> None:
    drill.type("coord --server zk1 backup /backup/monday")
    drill.type("coord --server zk1 delete /orders")
    drill.type(
        f"COORD_AUTH=digest:super:PASSWORD coord --server zk1 raise-tokens --above {AHEAD_OF_THE_CLOCK}"
    )
    token = drill.next_token()
    drill.follow(RESTORE)
    drill.check_healthy(PRODUCTION, "17")
    assert drill.next_token() > token


def restore_from_disk_copies(drill: Drill) -> None:
    for machine in drill.production:
        machine.process.send_signal(signal.SIGSTOP)
        drill.type("mkdir -p /mnt/copy && cp -a /var/lib/coord/. /mnt/copy", on=machine)
        machine.process.send_signal(signal.SIGCONT)
    drill.type("coord --server zk1 set /orders 18")
    token = drill.next_token()
    drill.follow("From copies of all disks")
    drill.follow(RESTORE)
    drill.check_healthy(PRODUCTION, "17")
    assert drill.next_token() > token


def copy_for_staging(drill: Drill) -> None:
    drill.install(STAGING, "the secret of staging")
    drill.follow("Copy production for staging")
    first_step = int(re.search(r"\(#restore-from-a-backup\) from step (\d)", TEXT)[1])
    drill.follow(RESTORE, first=first_step, prefix="staging")
    drill.check_healthy(STAGING, "17")
    drill.type("coord --server staging1 set /orders 18")
    drill.check_healthy(PRODUCTION, "17")


DRILLS: dict[str, Callable[[Drill], None]] = {
    SUPERUSER_SECTION: define_superuser,
    LOST_MEMBER: lost_member,
    "A lost disk": lost_disk,
    COPIED_DIRECTORY: copied_directory,
    "A full ensemble": full_ensemble,
    "A network partition": network_partition,
    "A member without a vote": member_without_vote,
    LOST_QUORUM: lost_quorum,
    "Split brain": split_brain,
    RESTORE: restore_from_backup,
    "From copies of all disks": restore_from_disk_copies,
    "Copy production for staging": copy_for_staging,
}


def test_no_block_is_left_out() -> None:
    assert {block.title for block in blocks(TEXT)} == DRILLS.keys() - {SUPERUSER_SECTION}
    assert {block.language for block in blocks(TEXT)} == {"console", "properties"}


def test_the_page_has_commands_and_no_scripts() -> None:
    typed: list[Command] = [
        command for block in blocks(TEXT) if block.language == "console" for command in commands(block.text)
    ]
    assert [command.text for command in typed if re.search(r"\(\)|\b(for|until|eval) ", command.text)] == []


@pytest.mark.nightly
@pytest.mark.needs(missing_curator())
@pytest.mark.parametrize("deployment", DEPLOYMENTS)
@pytest.mark.parametrize("section", DRILLS)
def test_a_procedure_works_as_written(section: str, deployment: str, tmp_path: Path) -> None:
    with Site(tmp_path) as site:
        servers = ",".join(site.machines[name].client_address for name in PRODUCTION)
        with bystander(servers) as curators_servers:
            drill = Drill(site, deployment, has_superuser=section != SUPERUSER_SECTION)
            wait_until(curators_servers, "Curator is connected")
            DRILLS[section](drill)
            wait_until(lambda: len(curators_servers()) == 3, "Curator reads, and still knows three servers")
            drill.check_fault_tolerance()


@pytest.mark.nightly
@pytest.mark.parametrize("deployment", DEPLOYMENTS)
def test_a_lost_member_is_replaced_with_tls(deployment: str, tmp_path: Path) -> None:
    with Site(tmp_path, ssl_quorum=True) as site:
        drill = Drill(site, deployment)
        lost_member(drill)
        drill.check_fault_tolerance()


@pytest.mark.nightly
@pytest.mark.parametrize("ssl_quorum", [False, True], ids=["plaintext", "tls"])
def test_a_member_may_crash_after_any_step_of_a_replacement(ssl_quorum: bool, tmp_path: Path) -> None:
    with Site(tmp_path, ssl_quorum=ssl_quorum) as site:
        drill = Drill(site, "systemd/zoo.cfg")
        lose_zk2_and_install_zk4(drill)
        orders = "17"
        for number in sorted({step.number for step in steps_of(LOST_MEMBER) if step.applies_to(drill.kind)}):
            drill.follow(LOST_MEMBER, first=number, last=number)
            for machine in (drill.zk1, drill.zk3):
                machine.stop(signal.SIGKILL)
                machine.start()
                drill.type(f"coord --server {machine.name} get /orders", orders)
                orders = str(int(orders) + 1)
                drill.type(f"coord --server {machine.name} set /orders {orders}")
        drill.check_healthy(("zk1", "zk3", "zk4"), orders)
        drill.check_fault_tolerance()


@pytest.mark.nightly
def test_a_split_brain_ends_with_three_voters_if_a_salvaged_side_is_kept(tmp_path: Path) -> None:
    with Site(tmp_path) as site:
        drill = Drill(site, "systemd/zoo.cfg")
        for machine in drill.production:
            machine.stop()
        for machine in (drill.zk1, drill.zk2):
            drill.type("coord salvage /etc/coord/zoo.cfg --write", on=machine)
        drill.type("rm -r /var/lib/coord/coord /var/lib/coord-members/list", on=drill.zk3)
        drill.zk2.start()
        drill.zk3.start()
        drill.type(f'{RECONFIG.replace("zk1", "zk2")} --add "server.3=zk3:2888:3888"')
        drill.type("coord --server zk2 --timeout 60 create /invoices 5")
        drill.zk1.start()
        drill.type("coord --server zk1 --timeout 60 create /refunds 3")
        drill.follow("Split brain")
        drill.check_healthy(PRODUCTION, "17")
        drill.check_fault_tolerance()
