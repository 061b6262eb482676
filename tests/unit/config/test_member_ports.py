"""If clients must authenticate, a server opens member ports only if members must authenticate, too."""

from __future__ import annotations

from pathlib import Path

import pytest

from coord.config import Config
from coord.config.loading import load_config
from coord.errors import ConfigError
from coord.operating.commands.ensemble import prepare
from coord.operating.commands.serve import read_config
from coord.operating.joining.joined_member import create_joined_member
from coord.operating.takeover.admission import refusal_text
from coord.operating.takeover.preflight import startup_problems
from coord.server.network.member_warnings import warn_about_settings
from tests.support.certificates import Authority

ONE = "server.1=127.0.0.1:2888:3888"
TWO = f"{ONE} server.2=127.0.0.1:2889:3889"
JAAS = "java.security.auth.login.config={jaas}"
SASL = f"{JAAS} sessionRequireClientSASLAuth=true"
STORES = "ssl.keyStore.location={key} ssl.trustStore.location={ca}"
CERTIFICATES = f"secureClientPort=2181 {STORES}"
MEMBER_STORES = STORES.replace("ssl.", "ssl.quorum.")
MEMBER_TLS = f"sslQuorum=true {MEMBER_STORES}"
FIREWALL = "quorum.auth.enableSasl=false"
REFUSAL = "clients must authenticate, but members need not"


class Home:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        authority = Authority(directory)
        self._files = {
            "key": authority.issue("127.0.0.1"),
            "ca": authority.file,
            "jaas": directory / "jaas",
            "secret": directory / "secret",
        }
        self._files["jaas"].write_text('Server { DigestLoginModule required user_ann="hunter2"; };')
        self._files["secret"].write_text("hunter2 hunter2 hunter2")
        (directory / "myid").write_text("1")

    def write(self, lines: str) -> Path:
        """Write a zoo.cfg with `lines`, which are separated by spaces."""
        file = self._directory / "zoo.cfg"
        settings = [line.format(**self._files) for line in lines.split()]
        file.write_text("\n".join([f"dataDir={self._directory}", *settings]))
        return file

    def load(self, lines: str) -> Config:
        return load_config(self.write(lines))


@pytest.fixture
def home(tmp_path: Path) -> Home:
    return Home(tmp_path)


@pytest.mark.parametrize("clients", [SASL, CERTIFICATES], ids=["SASL", "certificates"])
@pytest.mark.parametrize(
    ("members", "cause"),
    [
        (TWO, "sslQuorum is off"),
        (f"{ONE} standaloneEnabled=false", "sslQuorum is off"),
        (f"{ONE} readers=1", "sslQuorum is off"),
        (f"{TWO} quorum.auth.serverRequireSasl=false", "sslQuorum is off"),
        (f"{TWO} {MEMBER_TLS} portUnification=true", "portUnification=true"),
        (f"{TWO} {MEMBER_TLS} ssl.quorum.clientAuth=want", "ssl.quorum.clientAuth=want"),
        (f"{TWO} {MEMBER_TLS} ssl.quorum.hostnameVerification=false", "quorum.hostnameVerification=false"),
        (
            f"{TWO} {MEMBER_TLS} ssl.quorum.clientHostnameVerification=false",
            "clientHostnameVerification=false",
        ),
    ],
)
def test_open_member_ports_are_refused(home: Home, clients: str, members: str, cause: str) -> None:
    with pytest.raises(ConfigError, match=f"{REFUSAL}.*{cause}.*memberSecretFile.*sslQuorum.*{FIREWALL}"):
        home.load(f"{clients} {members}")
    assert home.load(f"{clients} {members} memberSecretFile={{secret}}").is_ensemble
    assert home.load(f"{clients} {members} {FIREWALL}").is_ensemble


@pytest.mark.parametrize(
    "lines",
    [
        SASL,
        f"{SASL} {ONE}",
        f"{SASL} {TWO} {MEMBER_TLS}",
        f"{JAAS} {TWO}",
        f"enforce.auth.enabled=true enforce.auth.schemes=digest {TWO}",
        f"{CERTIFICATES} ssl.clientAuth=none {TWO}",
    ],
)
def test_other_servers_start(home: Home, lines: str) -> None:
    assert home.load(lines)


@pytest.mark.parametrize("before", ["", f"{SASL} {FIREWALL}", f"{SASL} memberSecretFile={{secret}}"])
def test_each_round_of_the_switch_to_tls_starts(home: Home, before: str) -> None:
    both = f"clientPort=2181 client.portUnification=true portUnification=true {STORES}"
    for lines in (f"{both} {MEMBER_STORES}", f"{both} {MEMBER_TLS}", f"{CERTIFICATES} {MEMBER_TLS}"):
        assert home.load(f"{TWO} {before} {lines}")


def test_the_line_for_a_firewall_keeps_the_warning(home: Home, caplog: pytest.LogCaptureFixture) -> None:
    warn_about_settings(home.load(f"{SASL} {TWO} {FIREWALL}"), 3)
    assert "can impersonate a member" in caplog.text


def test_the_line_for_a_firewall_does_not_replace_the_secret_of_join(home: Home) -> None:
    with pytest.raises(ConfigError, match="--join requires a shared secret"):
        create_joined_member(home.load(f"{SASL} {FIREWALL}"), None, "127.0.0.1")


def test_join_may_get_its_secret_from_the_command_line(home: Home) -> None:
    assert read_config(home.write(SASL), {}, joins=True)


def test_a_java_option_counts(home: Home) -> None:
    environment = {"SERVER_JVMFLAGS": "-Dzookeeper.sessionRequireClientSASLAuth=true"}
    with pytest.raises(ConfigError, match=REFUSAL):
        read_config(home.write(f"{JAAS} {TWO}"), environment)


def test_commands_that_open_no_port_accept_the_file(home: Home) -> None:
    assert load_config(home.write(f"{SASL} {TWO}"), serves=False)


def test_a_migration_reports_the_refusal_while_zookeeper_still_runs(home: Home) -> None:
    config = load_config(home.write(f"{SASL} {TWO}"), serves=False)
    assert REFUSAL in next(startup_problems(config)).text


def test_a_local_ensemble_may_require_sasl(home: Home, tmp_path: Path) -> None:
    options = f"-D{JAAS.format(jaas=tmp_path / 'jaas')} -Dzookeeper.sessionRequireClientSASLAuth=true"
    for member in prepare(tmp_path / "ensemble", 3):
        assert read_config(member.directory / "zoo.cfg", {"SERVER_JVMFLAGS": options}).sasl.required


def test_the_advice_to_require_sasl_includes_the_secret(home: Home) -> None:
    advice = refusal_text(home.load(f"{JAAS} {TWO}"))
    assert "add sessionRequireClientSASLAuth=true and memberSecretFile=FILE to" in advice
    assert "memberSecretFile" not in refusal_text(home.load(f"{JAAS} {TWO} {FIREWALL}"))
