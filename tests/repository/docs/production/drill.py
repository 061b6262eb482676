"""Follows "Set up production", an upgrade and the runbook, while an application holds a lock and writes.

All commands come from the pages. This program adds what they say in prose, the failures and the checks.
It must run in its own PID namespace, whose end stops all servers.
"""

from __future__ import annotations

import itertools
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

import trio

from coord import CREATOR_ACL, CoordError, TlsSettings
from coord.blocking import connect
from tests.integration.joining import hosts
from tests.repository.docs.documents import ROOT, Command, blocks, commands, pattern_of
from tests.repository.docs.production.machines import MACHINES, Machine
from tests.repository.docs.runbook_steps import REPEATABLE, TEXT, steps_of
from tests.support.waiting import WAIT_SECONDS, wait_until

PAGE = (ROOT / "docs" / "howto" / "production.md").read_text(encoding="utf-8")
SCRIPTS = {block.title: block.text for block in blocks(PAGE)}
EXPORT = re.search(r"`(export COORD_TLS_CA=.*)`", TEXT)[1]
ISSUE = "Issue the members' certificates"
INSTALL = "Install the members"
BACKUP = "Start the daily backup"
RENEW = "Renew a certificate"
ROTATION = [
    "Create the new CA",
    "Trust both CAs",
    "Reissue all certificates",
    "Remove the old CA from the members",
    "Remove the old CA from the applications",
]
UPGRADES = (ROOT / "docs" / "howto" / "upgrades.md").read_text(encoding="utf-8")
UPGRADE_SCRIPTS = [block.text for block in blocks(UPGRADES) if block.title == "Upgrade under systemd"]
NAMES = ["zk1", "zk2", "zk3"]
CREDENTIALS = MACHINES / "admin" / "home" / "credentials"


def replaced(text: str, pattern: str, replacement: str) -> str:
    text, count = re.subn(pattern, replacement, text)
    assert count == 1, f"the page has {count} matches of {pattern}"
    return text


class Application:
    """A lock holder and a writer, with the certificate and the connection string of the page."""

    def __init__(self, admin: Machine) -> None:
        self._servers = re.search(r"to `(zk1,\S+)`", PAGE)[1]
        self._tls = TlsSettings.from_files(ca=CREDENTIALS / "ca.pem", cert=CREDENTIALS / "orders.pem")
        self._tokens = admin.home / "tokens"
        self._tokens.touch()
        self.acknowledged: list[str] = []
        options = f"--server {self._servers} --tls-ca ca.pem --tls-cert orders.pem"
        job = "sh -c 'echo $COORD_TOKEN >> ~/tokens; exec sleep infinity'"
        holder = f"installed-coord {options} lock --session-timeout 40 /job -- {job}"
        subprocess.Popen(admin.shell(f"cd {CREDENTIALS}; until {holder}; do sleep 1; done 2>> ~/journal"))
        threading.Thread(target=self._write, daemon=True).start()
        wait_until(self.tokens, "the lock is held")

    def _write(self) -> None:
        with connect(self._servers, tls=self._tls, default_acl=CREATOR_ACL) as zk:
            for number in itertools.count():
                with suppress(CoordError):
                    zk.create(f"/write-{number}")
                    self.acknowledged.append(f"write-{number}")
                time.sleep(0.02)

    def tokens(self) -> list[int]:
        return list(map(int, self._tokens.read_text().split()))

    def lost_writes(self) -> set[str]:
        """Wait for a further write, and return the acknowledged ones that the ensemble lacks."""
        count = len(self.acknowledged)
        wait_until(lambda: len(self.acknowledged) > count, "the writer continues")
        expected = set(self.acknowledged)
        with connect("zk1/orders", tls=self._tls) as zk:
            zk.sync("/")
            return expected - set(zk.children("/"))

    def check_undisturbed(self) -> None:
        assert self.lost_writes() == set()
        assert len(self.tokens()) == 1, "the holder has lost its lock"


class Drill:
    def __init__(self, network: hosts.NamespaceNetwork) -> None:
        self._network = network
        self.machines = {name: Machine(network, name) for name in ("admin", "monitor", *NAMES)}
        self.admin = self.machines["admin"]
        self.zk1 = self.machines["zk1"]
        self._followed: set[str] = set()
        self._highest_token = ""

    # -- the page -----------------------------------------------------------------------------------------

    def follow_page(self, title: str) -> None:
        """Run a section on the machines that its text names."""
        text = PAGE.partition(f"## {title}\n")[2]
        for name in re.findall(r"`(\w+)`", re.search(r"\b[Oo]n ((?:`\w+`(?:, | and )?)+)", text)[1]):
            self._run_section(title, name, name.removeprefix("zk"))

    def _run_section(self, title: str, name: str, member: str) -> None:
        print(f"{name}: {title}\n{self.machines[name].run(self._script(title, name, member))}", flush=True)
        self._followed.add(title)

    def _script(self, title: str, name: str, member: str) -> str:
        script = re.sub(r"\Aname=zk1.*", f"name={name} id={member}", SCRIPTS[title])
        if "pip install" in script:
            reuse = "install -D $(which installed-pip) /opt/coord/bin/pip"
            script = replaced(script, "python3 -m venv /opt/coord", reuse)
        return script

    def set_up(self) -> None:
        for title in SCRIPTS:
            if title not in (RENEW, *ROTATION):
                self.follow_page(title)

    def add_machine(self, name: str, member: int) -> None:
        self.machines[name] = Machine(self._network, name)
        self.admin.run(replaced(SCRIPTS[ISSUE], "zk1 zk2 zk3", name))
        self._install_after_mistakes(name, str(member))

    def _install_after_mistakes(self, name: str, member: str) -> None:
        """Paste the block with the wrong name, then with the right one, and then once more. An operator's
        shell continues after an error, which must never give the superuser an empty password."""
        machine = self.machines[name]
        assert machine.attempt(f"set +e\n{self._script(INSTALL, 'zk1', '1')}").returncode != 0
        self._run_section(INSTALL, name, member)
        installed = machine.run("cat /etc/coord/zoo.cfg /etc/coord/backup.env")
        assert machine.attempt(f"set +e\n{self._script(INSTALL, name, member)}").returncode != 0
        assert machine.run("cat /etc/coord/zoo.cfg /etc/coord/backup.env") == installed

    def set_server_lines(self, names: list[str]) -> None:
        edits = "; ".join(f"s/^server.{n}=[^:]*/server.{n}={name}/" for n, name in enumerate(names, 1))
        for name in names:
            self.machines[name].run(f"sed -i '{edits}' /etc/coord/zoo.cfg")

    # -- the runbook --------------------------------------------------------------------------------------

    def type(self, text: str, expected: str = "", on: str = "zk1") -> str:
        text = text.replace("PASSWORD", (CREDENTIALS / "super-password").read_text().strip())
        text = text.replace("HIGHEST", self._highest_token)
        printed = ""

        def succeeds() -> bool:
            nonlocal printed
            done = self.machines[on].attempt(f"{EXPORT}\n{text}")
            printed = done.stdout
            return done.returncode == 0 and bool(re.search(pattern_of(expected), printed))

        timeout = WAIT_SECONDS if REPEATABLE.match(text) else 0
        wait_until(
            succeeds, lambda: f"{text} on {on}, which printed\n{printed}", timeout=timeout, interval=0.5
        )
        if highest := re.search(r"highest possible fencing token: (\d+)", printed):
            self._highest_token = highest[1]
        return printed

    def follow_runbook(self, section: str, steps: range, new_names: dict[str, str] | None = None) -> None:
        """`new_names` has the new machines that take the place of those in the text."""
        new_names = new_names or {}

        def rename(text: str) -> str:
            return re.sub(r"zk\d", lambda match: new_names.get(match[0], match[0]), text)

        for step in steps_of(section):
            if step.number not in steps or not step.applies_to("static"):
                continue
            typed = list(commands(step.block.text))
            if step.block.language == "properties":
                line = step.block.text.strip()
                typed = [Command(f"sed -i 's/^{line.partition('=')[0]}=.*/{line}/' /etc/coord/zoo.cfg", "")]
            for name, command in itertools.product(step.machines, typed):
                is_skipped = name in new_names and f"skip `{command.text.split()[0]}` there" in step.text
                if not is_skipped:
                    self.type(rename(command.text), rename(command.expected), on=rename(name))

    # -- checks -------------------------------------------------------------------------------------------

    def check_voters(self, names: list[str]) -> None:
        lines = "".join(f"server.{n}={name}:2888:3888:participant\n" for n, name in enumerate(names, 1))
        for name in names:
            self.type(f"coord --server {name} config", lines)

    def check_security(self) -> None:
        assert Path(f"/proc/{self.zk1.server_pid}").stat().st_uid == int(self.zk1.run("id -u coord")) != 0
        assert "every user of this machine can read" not in self.zk1.journal()
        assert "permission denied" in self.zk1.attempt(f"{EXPORT}; coord create /intruder").stdout
        assert "whitelist" in self.zk1.attempt(f"{EXPORT}; coord --server zk1,zk2,zk3 yield").stdout
        for options in ("", "--tls-ca /etc/coord/ca.pem"):
            assert self.zk1.attempt(f"coord {options} --timeout 1 ls /").returncode != 0

    def check_monitoring(self) -> None:
        def ask(path: str) -> dict:
            with suppress(OSError, ValueError):
                connection = HTTPConnection("monitor", 9090, WAIT_SECONDS)
                connection.request("GET", f"/api/v1/{path}")
                return json.load(connection.getresponse())["data"]
            return {}

        wait_until(lambda: len(ask("query?query=znode_count").get("result", [])) == 3, interval=0.5)
        assert "coord" in [group["name"] for group in ask("rules")["groups"]]

    # -- events -------------------------------------------------------------------------------------------

    def back_up(self, application: Application) -> None:
        written = len(application.acknowledged)
        self.type("coord --server zk1 sync /")
        self.zk1.run("rm -rf /var/lib/coord-backups/* ~/restored")
        self._run_section(BACKUP, "zk1", "1")
        restore = (
            "cd; echo dataDir=restored > restored.cfg; coord restore /var/lib/coord-backups/* restored.cfg"
        )
        assert (
            int(re.search(r"restored: ([\d,]+) znodes", self.zk1.run(restore))[1].replace(",", "")) > written
        )

    def renew_certificates(self) -> None:
        self.follow_page(ISSUE)
        self.follow_page(RENEW)
        for name in NAMES:
            wait_until(partial(presents_latest_certificate, name), f"{name} has reloaded it", interval=0.5)

    def rotate_the_ca(self, application: Application) -> None:
        """Make two mistakes on the way, and a backup after each step."""
        create, trust, reissue, remove, forget = ROTATION
        self.follow_page(create)
        self.follow_page(create)
        self.follow_page(ISSUE)
        self._check_refusal(RENEW, "member.pem")
        self.follow_page(trust)
        self._check_refusal(remove, "ca.pem")
        self.back_up(application)
        self.renew_certificates()
        self.follow_page(reissue)
        self.back_up(application)
        self.follow_page(remove)
        self.follow_page(forget)
        self.back_up(application)
        assert self._followed == SCRIPTS.keys()
        new_ca = (CREDENTIALS / "ca.pem").read_text()
        assert new_ca.count("BEGIN CERTIFICATE") == 1
        for name in NAMES:
            assert self.machines[name].run("cat /etc/coord/ca.pem") == new_ca

    def _check_refusal(self, title: str, file: str) -> None:
        installed = self.zk1.run(f"cat /etc/coord/{file}")
        assert self.zk1.attempt(f"set +e\n{SCRIPTS[title]}").returncode != 0
        assert self.zk1.run(f"cat /etc/coord/{file}") == installed

    def upgrade(self) -> None:
        """Upgrade and restart each member, with a strict umask and a unit that the operator has edited."""
        install, restart = UPGRADE_SCRIPTS
        unit = "/etc/systemd/system/coord.service"
        edit = "ReadWritePaths=/log"
        for name in NAMES:
            machine = self.machines[name]
            machine.run(f"sed -i 's|^#ReadWritePaths=.*|{edit}|' {unit}")
            assert f"\n-{edit}\n" in machine.run(f"set +e; umask 027\n{install}")
            assert edit in machine.run(f"cat {unit}")
            former_pid = machine.server_pid
            machine.run(f"umask 027\n{restart}")
            assert machine.server_pid != former_pid
        self.check_voters(NAMES)

    def replace_a_machine(self) -> None:
        self.machines["zk2"].lose()
        self.add_machine("zk4", 2)
        self.type("coord --server zk1,zk3 members", "…  leader  …")
        self.follow_runbook("A lost member", range(3, 9))
        self._run_section(BACKUP, "zk4", "2")
        self.check_voters(["zk1", "zk4", "zk3"])

    def lose_two_machines(self, application: Application) -> None:
        first_at_risk = len(application.acknowledged)
        self.type("coord --server zk1 sync /")
        for name in ("zk4", "zk3"):
            self.machines[name].lose()
        self.type(next(commands(next(steps_of("A lost quorum")).block.text)).text)
        self.follow_runbook("A lost quorum", range(2, 3))
        at_risk = set(application.acknowledged[first_at_risk:])
        self.add_machine("zk5", 2)
        self.add_machine("zk6", 3)
        self.set_server_lines(["zk1", "zk5", "zk6"])
        self.follow_runbook("A lost quorum", range(4, 9), {"zk2": "zk5", "zk3": "zk6"})
        self.check_voters(["zk1", "zk5", "zk6"])
        assert application.lost_writes() <= at_risk
        wait_until(lambda: len(application.tokens()) > 1, "the lock is held again")
        assert application.tokens()[1] > application.tokens()[0]

    def reuse_a_removed_id(self) -> None:
        """Follow "Reusing a member's id" in membership.md, but only after the log has named the remedy."""
        reconfig = "COORD_AUTH=digest:super:PASSWORD coord --server zk1 reconfig"
        self.type(f"{reconfig} --remove 3")
        self.machines["zk6"].lose()
        self.add_machine("zk7", 3)
        self.set_server_lines(["zk1", "zk5", "zk7"])
        self._run_section("Start the ensemble", "zk7", "3")
        wait_until(lambda: "run `coord reconfig --add`" in self.machines["zk7"].journal(), interval=0.5)
        self.type(f"{reconfig} --add server.3=zk7:2888:3888")
        self.check_voters(["zk1", "zk5", "zk7"])

    def run(self) -> None:
        self.set_up()
        self.check_voters(NAMES)
        self.check_security()
        application = Application(self.admin)
        self.check_monitoring()
        application.check_undisturbed()
        self.back_up(application)
        self.renew_certificates()
        application.check_undisturbed()
        self.rotate_the_ca(application)
        self.upgrade()
        application.check_undisturbed()
        self.replace_a_machine()
        application.check_undisturbed()
        self.lose_two_machines(application)
        lost = application.lost_writes()
        self.reuse_a_removed_id()
        assert application.lost_writes() == lost


def presents_latest_certificate(name: str) -> bool:
    context = ssl.create_default_context(cafile=CREDENTIALS / "ca.pem")
    context.load_cert_chain(CREDENTIALS / "orders.pem")
    plain = socket.create_connection((name, 2181), WAIT_SECONDS)
    with context.wrap_socket(plain, server_hostname=name) as secured:
        presented = ssl.DER_cert_to_PEM_cert(secured.getpeercert(binary_form=True))
    return presented in (CREDENTIALS / f"{name}.pem").read_text()


async def play() -> int:
    os.umask(0o022)
    async with hosts.open_network() as network:
        try:
            await trio.to_thread.run_sync(lambda: Drill(network).run())
        finally:
            for journal in sorted(MACHINES.glob("*/home/journal")):
                print(journal, *journal.read_text().splitlines()[-40:], sep="\n")
    print("passed", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(hosts.main(play))
