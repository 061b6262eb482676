"""The commands for certificates and upgrades change nothing that they should not. They need no server."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.repository.docs.documents import ROOT, blocks
from tests.support.tools import missing_program, require

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the pages are about Linux with systemd")


def script_of(page, title):
    text = (ROOT / "docs" / "howto" / page).read_text(encoding="utf-8")
    return next(block.text for block in blocks(text) if block.title == title)


class Site:
    """One directory is the home of both `admin` and `zk1`."""

    def __init__(self, home):
        self.home = home
        self.credentials = home / "credentials"
        self.installed = home / "etc"
        self.installed.mkdir()

    def follow(self, title):
        script = script_of("production.md", title)
        script = script.replace("/etc/coord", str(self.installed)).replace("-o coord ", "")
        return self.run(f'scp() {{ cp "${{@:1:$#-1}}" ~; }}\n{script}')

    def run(self, script):
        environment = {"HOME": str(self.home), "PATH": os.environ["PATH"]}
        return subprocess.run(["bash", "-c", script], cwd=ROOT, env=environment).returncode

    def append_revocation_list(self, file):
        (self.credentials / "crl.cnf").write_text("[ca]\ndatabase=index\n")
        options = "-config crl.cnf -name ca -keyfile ca.key -cert ca.pem -md sha256 -crldays 1"
        assert self.run(f"cd ~/credentials; touch index; openssl ca -gencrl {options} >> {file}") == 0

    def renews(self):
        assert self.follow("Issue the members' certificates") == 0
        status = self.follow("Renew a certificate")
        is_new = (self.installed / "member.pem").read_text() == (self.credentials / "zk1.pem").read_text()
        assert is_new == (status == 0)
        return is_new


@pytest.fixture
def site(tmp_path):
    require(missing_program("openssl"))
    site = Site(tmp_path)
    assert site.follow("Create the credentials") == 0
    (site.installed / "ca.pem").write_text((site.credentials / "ca.pem").read_text())
    (site.installed / "member.pem").write_text("the old certificate")
    return site


def test_a_renewal_needs_a_trusted_ca_and_keeps_revocation_lists(site):
    site.append_revocation_list("~/etc/ca.pem")
    trusted = (site.installed / "ca.pem").read_text()
    assert site.renews()
    assert site.follow("Create the new CA") == 0
    assert not site.renews()
    assert site.follow("Trust both CAs") != 0, "the new CA has no revocation list"
    assert (site.installed / "ca.pem").read_text() == trusted
    site.append_revocation_list("new-ca.pem")
    assert site.follow("Create the new CA") == 0
    assert site.follow("Trust both CAs") == 0
    assert site.renews()
    assert (site.installed / "ca.pem").read_text().endswith(trusted)


def test_a_rotation_needs_no_revocation_list_if_the_member_has_none(site):
    assert site.follow("Create the new CA") == 0
    assert site.follow("Trust both CAs") == 0
    assert site.renews()


def test_a_failed_issue_keeps_the_previous_file_and_copies_nothing(site):
    assert site.renews()
    previous = (site.credentials / "zk1.pem").read_text()
    (site.credentials / "ca.key").write_text((site.credentials / "orders.pem").read_text())  # a wrong key
    assert site.follow("Issue the members' certificates") != 0
    assert (site.credentials / "zk1.pem").read_text() == previous
    assert not (site.home / "zk1.pem").exists()


def test_an_upgrade_installs_files_that_the_service_can_read(tmp_path):
    pip = tmp_path / "bin" / "pip"
    pip.parent.mkdir()
    pip.write_text("#!/bin/sh\ntouch ~/installed\n")
    pip.chmod(0o755)
    script = script_of("upgrades.md", "Upgrade under systemd").replace("/opt/coord", str(tmp_path))
    script = script.replace("/etc/systemd/system", "contrib/systemd")
    assert Site(tmp_path).run(f'sudo() {{ "$@"; }}\numask 027\n{script}') == 0
    assert (tmp_path / "installed").stat().st_mode & 0o777 == 0o644


@pytest.mark.parametrize("file", ["contrib/systemd/zoo.cfg", "docs/howto/ensemble.md"])
def test_no_client_can_force_an_election(file):
    lines = (ROOT / file).read_text(encoding="utf-8").splitlines()
    (allowed,) = [line for line in lines if line.startswith("4lw.commands.whitelist=")]
    assert allowed.partition("=")[2].split(",") == ["srvr", "mntr", "ruok", "isro"]
