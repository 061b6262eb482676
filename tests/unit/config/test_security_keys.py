"""Every mistaken form of a security setting either still secures the server or stops the start.

`test_safe_configurations.py` tests the other direction.
"""

from __future__ import annotations

import re
from base64 import b64encode
from collections.abc import Callable, Mapping
from hashlib import sha1, sha256
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

import pytest
import trio
import trustme

import coord
from coord.config import Config
from coord.config.effective_values import EffectiveValues
from coord.config.java_options import java_options
from coord.config.key_parser import read_settings
from coord.config.keys import SECURITY_KEYS, WHITELIST
from coord.config.loading import load_config
from coord.config.option_comparison import missing_options
from coord.config.security_keys import CONTAINER_VARIABLES
from coord.config.settings import MetricsSettings
from coord.config.strictness import lax_if_off
from coord.config.zookeeper_keys import UNNEEDED, UNNEEDED_PREFIXES
from coord.errors import ConfigError, SessionClosedRequireSaslAuth
from coord.operating.commands.container import write_configuration
from coord.operating.commands.serve import read_config
from coord.security.tls_settings import ClientAuth, TlsSettings
from coord.server.server import Server
from tests.support.certificates import Authority

USERS = 'Server { DigestLoginModule required user_ann="secret"; };'
PROMETHEUS = "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"
CERTIFICATES = "ssl.keyStore.location=CERT ssl.trustStore.location=CA"
TLS = f"secureClientPort=2281 {CERTIFICATES}"
MEMBERS_STORES = "ssl.quorum.keyStore.location=CERT ssl.quorum.trustStore.location=CA"
TWO = "server.1=a:2888:3888 server.2=b:2888:3888"
MEMBERS_TLS = f"sslQuorum=true {TWO} {MEMBERS_STORES}"
SASL = "java.security.auth.login.config=JAAS"
ADMIN = "admin.serverPort=8080"


class Case(NamedTuple):
    strict: str
    """the value that protects"""
    loose: str
    """one that contradicts it"""
    more: str
    """the lines that it needs, with blanks between"""
    holds: Callable[[Config], object] = lambda _: False
    """Whether an unauthenticated client is rejected."""


def tls(check: Callable[[TlsSettings], object]) -> Callable[[Config], bool]:
    return lambda config: config.client_port < 0 and config.tls is not None and bool(check(config.tls))


def quorum_tls(check: Callable[[TlsSettings], object]) -> Callable[[Config], bool]:
    return lambda config: (
        config.ssl_quorum and config.quorum_tls is not None and bool(check(config.quorum_tls))
    )


def tls_cases(prefix: str, lines: str, having: Callable[..., Callable[[Config], bool]]) -> Mapping[str, Case]:
    """The keys that exist both for clients and for members."""

    def without(key: str) -> str:
        return " ".join(line for line in lines.split() if not line.startswith(f"{prefix}{key}"))

    cases = {
        "keyStore.location": Case("CERT", "", without("keyStore"), having(lambda tls: tls.key_store)),
        "trustStore.location": Case("CA", "", without("trustStore"), having(lambda tls: tls.trust_store)),
        "clientAuth": Case("need", "none", lines, having(lambda tls: tls.client_auth is ClientAuth.NEED)),
        "hostnameVerification": Case("true", "false", lines, having(lambda tls: tls.hostname_verification)),
        "clientHostnameVerification": Case(
            "true", "false", lines, having(lambda tls: tls.client_hostname_verification)
        ),
        "crl": Case("true", "false", lines, having(lambda tls: tls.check_revoked)),
        "ocsp": Case("true", "false", lines),
        "context.supplier.class": Case("com.example.Mine", "", lines, having(lambda _: True)),
        "authProvider": Case("mine", "x509", lines, having(lambda _: True)),
    }
    return {f"{prefix}{name}": case for name, case in cases.items()}


def demands_sasl(config: Config) -> bool:
    return config.enforced_schemes == {"sasl"}


CASES: Mapping[str, Case] = {
    "clientPort": Case("0", "2181", TLS, tls(lambda _: True)),
    "clientPortAddress": Case("127.0.0.1", "0.0.0.0", "", lambda it: it.client_port_address == "127.0.0.1"),
    "secureClientPort": Case("2281", "false", CERTIFICATES, tls(lambda _: True)),
    "secureClientPortAddress": Case(
        "127.0.0.1", "0.0.0.0", TLS, lambda it: it.secure_client_port_address == "127.0.0.1"
    ),
    "client.portUnification": Case("false", "true", TLS, lambda it: not it.client_port_unification),
    "sslQuorum": Case("true", "false", f"{TWO} {MEMBERS_STORES}", quorum_tls(lambda _: True)),
    "portUnification": Case("false", "true", MEMBERS_TLS, lambda it: not it.port_unification),
    "memberSecretFile": Case("SECRET", "no", TWO, lambda it: it.member_secret),
    "quorumListenOnAllIPs": Case("false", "true", TWO, lambda it: not it.quorum_listen_on_all_ips),
    "observerMasterPort": Case("0", "2191", TWO, lambda it: not it.observer_master_port),
    **tls_cases("ssl.", TLS, tls),
    **tls_cases("ssl.quorum.", MEMBERS_TLS, quorum_tls),
    "enforce.auth.enabled": Case("true", "false", f"enforce.auth.schemes=sasl {SASL}", demands_sasl),
    "enforce.auth.schemes": Case("sasl", "digest", f"enforce.auth.enabled=true {SASL}", demands_sasl),
    "sessionRequireClientSASLAuth": Case("true", "false", SASL, demands_sasl),
    "DigestAuthenticationProvider.enabled": Case("false", "true", "", lambda it: not it.digest_enabled),
    "fips-mode": Case("true", "false", SASL),
    "allowSaslFailedClients": Case(
        "false", "true", SASL, lambda it: it.sasl and not it.sasl.allow_failed_clients
    ),
    "skipACL": Case("no", "yes", "", lambda it: not it.skip_acl),
    "4lw.commands.whitelist": Case("srvr", "*", "", lambda it: not it.allows_four_letter("dump")),
    "reconfigEnabled": Case("false", "true", "", lambda it: not it.reconfig_enabled),
    "enforceQuota": Case("true", "false", "", lambda it: it.enforce_quota),
    "audit.enable": Case("true", "false", "", lambda it: it.audit_enable),
    "maxCnxns": Case("7", "0", "", lambda it: it.max_cnxns == 7),
    "connection_throttle_tokens": Case("7", "0", "", lambda it: it.connect_throttle.tokens == 7),
    "globalOutstandingLimit": Case("7", "0", "", lambda it: it.global_outstanding_limit == 7),
    "largeRequestThreshold": Case("7", "-1", "", lambda it: it.large_request_threshold == 7),
    "largeRequestMaxBytes": Case("7", "0", "", lambda it: it.large_request_max_bytes == 7),
    "quorum.auth.enableSasl": Case("true", "false", TWO),
    "quorum.auth.learnerRequireSasl": Case("true", "false", TWO),
    "quorum.auth.serverRequireSasl": Case("true", "false", TWO),
    "admin.enableServer": Case("false", "true", ADMIN, lambda it: not it.admin_enable_server),
    "admin.serverPort": Case("-1", "8080", "admin.enableServer=true", lambda it: not it.admin_enable_server),
    "admin.serverAddress": Case("127.0.0.1", "0.0.0.0", ADMIN, lambda it: it.admin.address == "127.0.0.1"),
    "admin.portUnification": Case("true", "false", f"{ADMIN} {MEMBERS_STORES}", lambda it: it.admin.tls),
    "admin.forceHttps": Case(
        "true", "false", f"{ADMIN} {MEMBERS_STORES}", lambda it: it.admin.https_only and it.admin.tls
    ),
    "admin.needClientAuth": Case(
        "true",
        "false",
        f"{ADMIN} admin.portUnification=true {MEMBERS_STORES}",
        lambda it: it.admin.https_only and it.admin.tls and it.admin.tls.client_auth is ClientAuth.NEED,
    ),
    "admin.snapshot.enabled": Case("false", "true", ADMIN, lambda it: not it.admin.snapshot_enabled),
    "metricsProvider.httpPort": Case("-1", "7000", PROMETHEUS, lambda it: it.metrics is None),
    "metricsProvider.httpHost": Case(
        "127.0.0.1", "0.0.0.0", PROMETHEUS, lambda it: it.metrics and it.metrics.address == "127.0.0.1"
    ),
    "metricsProvider.httpsPort": Case("7443", "-1", PROMETHEUS),
    "metricsProvider.ssl.keyStore.location": Case("CERT", "no", PROMETHEUS),
    "metricsProvider.ssl.trustStore.location": Case("CA", "no", PROMETHEUS),
    "metricsProvider.ssl.need.client.auth": Case("true", "false", PROMETHEUS),
}


REFUSED = {
    *("ssl.ocsp", "ssl.context.supplier.class", "ssl.authProvider"),
    *("ssl.quorum.ocsp", "ssl.quorum.context.supplier.class", "ssl.quorum.authProvider"),
    "fips-mode",
    *(
        key
        for key in CASES
        if key.startswith(("quorum.auth.", "metricsProvider.ssl.", "metricsProvider.https"))
    ),
}
"""What coord cannot do, so that no server starts with it."""


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """The words that stand for files in the lines above."""
    directory = tmp_path_factory.mktemp("files")
    authority = Authority(directory)
    authority.revoke()
    certificate = authority.issue("localhost")
    (directory / "jaas").write_text(USERS)
    (directory / "secret").write_text("hunter2 hunter2 hunter2")
    (directory / "secret").chmod(0o600)
    return {
        "CERT": str(certificate),
        "CA": str(authority.file),
        "JAAS": str(directory / "jaas"),
        "SECRET": str(directory / "secret"),
    }


class Start(NamedTuple):
    config: Config | None
    """None: the server does not start"""
    notes: str
    """or why it does not"""


class Home:
    def __init__(self, directory: Path, files: Mapping[str, str]) -> None:
        self.directory = directory
        self._files = files
        (directory / "myid").write_text("1")

    def start(self, lines: str, options: str = "", variable: str = "SERVER_JVMFLAGS") -> Start:
        """`lines` are those of zoo.cfg, with blanks between."""
        notes: list[str] = []
        file = self.directory / "zoo.cfg"
        file.write_text("\n".join([f"dataDir={self.directory}", *self._named(lines)]))
        environment = {variable: " ".join(self._named(options))}
        try:
            return Start(load_config(file, notes.append, environment), "\n".join(notes))
        except ConfigError as error:
            return Start(None, str(error))

    def start_in(self, lines: str, environment: Mapping[str, str]) -> Start:
        """Like `start`, with several variables. The notes are logged."""
        file = self.directory / "zoo.cfg"
        file.write_text("\n".join([f"dataDir={self.directory}", *self._named(lines)]))
        try:
            named = {name: " ".join(self._named(value)) for name, value in environment.items()}
            return Start(read_config(file, named), "")
        except ConfigError as error:
            return Start(None, str(error))

    def _named(self, words: str) -> list[str]:
        pairs = [word.partition("=") for word in words.split()]
        return [f"{name}{equals}{self._files.get(value, value)}" for name, equals, value in pairs]


@pytest.fixture
def home(tmp_path: Path, files: Mapping[str, str]) -> Home:
    return Home(tmp_path, files)


def misspelt(name: str) -> str:
    """With two letters exchanged."""
    return f"{name[:-3]}{name[-2]}{name[-3]}{name[-1]}"


def check(key: str, start: Start, *, asks: bool = True) -> None:
    """`asks`: somewhere there is the value that protects."""
    if start.config is not None:
        assert CASES[key].holds(start.config), start.notes
        assert not (asks and key in REFUSED), start.notes


def test_the_table_has_all_that_protects() -> None:
    assert {*CASES, "requireClientAuthScheme"} == SECURITY_KEYS.keys()  # that key never stops the start


def test_every_security_key_names_effective_values_that_exist() -> None:
    values = EffectiveValues(Config(admin_enable_server=True, metrics=MetricsSettings()), joins=True)
    described = {key for key, security in SECURITY_KEYS.items() if security.effective is not None}
    for key in described:
        assert isinstance(attrgetter(SECURITY_KEYS[key].effective)(values), bool | int | str), key
    inapplicable = {"clientPort", "fips-mode", "allowSaslFailedClients"}  # they need a TLS port or SASL
    assert {key for key in described if values.of(key) is None} == inapplicable


def test_nothing_that_protects_is_ignored_by_a_rule_for_others() -> None:
    ignored = [key for key in SECURITY_KEYS if key in UNNEEDED or key.startswith(UNNEEDED_PREFIXES)]
    assert ignored == []


@pytest.mark.sampled
@pytest.mark.parametrize("key", CASES)
def test_a_key_protects_or_stops_the_start(home: Home, key: str) -> None:
    strict, loose, more, _ = CASES[key]
    right = home.start(f"{more} {key}={strict}")
    assert (right.config is None) == (key in REFUSED), right.notes
    check(key, right)
    check(key, home.start(f"{more} {misspelt(key)}={strict}"))
    check(key, home.start(f"{more} zookeeper.{key}={strict}"))
    check(key, home.start(f"{more} {key}="), asks=False)
    if key != WHITELIST:  # its last line counts
        check(key, home.start(f"{more} {key}={strict} {key}={loose}"))
    check(key, home.start(f"{more} {key}={loose} {key}={strict}"))
    for lines in f"{key}={loose} zookeeper.{key}={strict}", f"zookeeper.{key}={loose} {key}={strict}":
        start = home.start(f"{more} {lines}")
        assert (start.config is None) == (key in REFUSED), start.notes
        check(key, start)


@pytest.mark.sampled
@pytest.mark.parametrize("key", CASES)
def test_a_java_option_protects_or_stops_the_start(home: Home, key: str) -> None:
    strict, loose, more, _ = CASES[key]
    option = f"-Dzookeeper.{key}"
    check(key, home.start(more, f"{option}={strict}"))
    check(key, home.start(more, f"-Dzookeeper.{misspelt(key)}={strict}"))
    check(key, home.start(more, f"-D{key}={strict}"))
    check(key, home.start(more, f"{option}="), asks=False)
    check(key, home.start(more, option), asks=False)
    check(key, home.start(f"{more} {key}={loose}", f"{option}={strict}"))
    check(key, home.start(f"{more} {key}={strict}", f"{option}={loose}"))
    if key != WHITELIST:  # its last option counts
        check(key, home.start(more, f"{option}={strict} {option}={loose}"))
    check(key, home.start(more, f"{option}={loose} {option}={strict}"))
    check(key, home.start(more, f"{option}={strict}", "JAVA_TOOL_OPTIONS"))


def test_a_contradiction_names_both_lines(home: Home) -> None:
    twice = home.start(f"{SASL} sessionRequireClientSASLAuth=true sessionRequireClientSASLAuth=no").notes
    assert (
        "zoo.cfg:4: sessionRequireClientSASLAuth contradicts line 3, which is stricter and takes precedence"
        in twice
    )
    enforced = "enforce.auth.enabled=true enforce.auth.schemes=digest sessionRequireClientSASLAuth=true"
    start = home.start(f"{SASL} {enforced}")
    assert start.config
    assert demands_sasl(start.config)
    assert "zoo.cfg:4: enforce.auth.schemes: contradicts " in start.notes
    assert "zoo.cfg:5: sessionRequireClientSASLAuth, which is stricter and takes precedence" in start.notes
    option = "-Dzookeeper.sessionRequireClientSASLAuth=true"
    mixed = home.start(f"{SASL} sessionRequireClientSASLAuth=false", option).notes
    assert f"zoo.cfg:3: sessionRequireClientSASLAuth contradicts SERVER_JVMFLAGS: {option[:-5]}" in mixed


def test_of_two_lines_the_stricter_one_counts_and_a_warning_names_both(home: Home) -> None:
    for lines, words in (
        (
            "reconfigEnabled=false reconfigEnabled=true",
            "contradicts line 2, which is stricter and takes precedence",
        ),
        (
            "reconfigEnabled=true reconfigEnabled=false",
            "was already set on line 2; this line takes precedence",
        ),
    ):
        file = home.directory / "zoo.cfg"
        file.write_text("\n".join([f"dataDir={home.directory}", *lines.split()]))
        warnings: list[str] = []
        assert not read_settings(file.read_text(), "zoo.cfg", print, warnings.append)["reconfig_enabled"]
        assert [warning.partition(" ")[2] for warning in warnings] == [f"reconfigEnabled {words}"]


def test_port_0_closes_nothing_where_no_port_has_tls(home: Home) -> None:
    config = home.start("clientPort=0 clientPort=2182").config
    assert config
    assert config.client_port == 2182


@pytest.mark.parametrize(
    "key",
    [key for key in CASES if key.startswith("ssl.") and SECURITY_KEYS[key].strictness is not lax_if_off],
)
def test_certificates_protect_no_port_without_tls(home: Home, key: str) -> None:
    alone = f"{TWO} {key}={CASES[key].strict}"
    start = home.start(alone)
    assert start.config is None
    assert f"zoo.cfg:4: {key}: " in start.notes
    off = "sslQuorum=false" if "quorum" in key else "secureClientPort=false"
    assert home.start(f"{alone} {off}").config or key in REFUSED
    assert home.start(f"{TWO} {key}={CASES[key].loose}").config
    if "quorum" in key and key not in REFUSED:  # a server that is alone has no port for members
        start = home.start(f"server.1=a:2888:3888 {key}={CASES[key].strict}")
        assert start.config
        assert "no port uses this setting; an ensemble also needs sslQuorum=true" in start.notes
        assert not home.start(f"server.1=a:2888:3888 standaloneEnabled=no {key}={CASES[key].strict}").config


def test_members_are_not_protected_by_the_certificates_of_the_admin_port(home: Home) -> None:
    lines = f"{TWO} {ADMIN} admin.forceHttps=true {MEMBERS_STORES}"
    assert home.start(lines).config
    assert "add sslQuorum=true to" in home.start(f"{lines} ssl.quorum.clientAuth=need").notes


def test_an_address_belongs_to_its_port(home: Home) -> None:
    local = "clientPortAddress=127.0.0.1"
    start = home.start(f"{TLS} {local}")
    assert start.config is None
    assert "zoo.cfg:5: clientPortAddress: " in start.notes
    assert "add secureClientPortAddress=127.0.0.1 to" in start.notes
    assert home.start(f"{TLS} clientPort=0 {local}").config is None
    for safe in "clientPort=2181", "secureClientPortAddress=127.0.0.1", f"{TWO.replace(' ', ';2181 ')}":
        assert home.start(f"{TLS} {local} {safe} memberSecretFile=SECRET").config
    assert home.start(f"{TLS} clientPortAddress=0.0.0.0").config


@pytest.mark.parametrize(
    ("line", "needed"),
    [
        ("superUser=ann", SASL),
        ("superUser.2=ann", SASL),
        ("SASLAuthenticationProvider.superPassword=secret", SASL),
        ("authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider", SASL),
        ("authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider", TLS),
        ("X509AuthenticationProvider.superUser=CN=ann", TLS),
    ],
)
def test_settings_for_unavailable_authentication_are_reported(home: Home, line: str, needed: str) -> None:
    key = line.partition("=")[0]
    config, notes = home.start(line)
    assert config
    assert f"zoo.cfg:2: {key}: no client can authenticate with " in notes
    assert needed.partition("=")[0] in notes
    assert "no client can" not in home.start(f"{needed} {line}").notes


@pytest.mark.parametrize(
    ("strict", "loose"),
    [
        ("sessionRequireClientSASLAuth=true", "allowSaslFailedClients=true"),
        ("sessionRequireClientSASLAuth=true", "enforce.auth.enabled=false"),
        ("enforce.auth.schemes=sasl enforce.auth.enabled=true", "allowSaslFailedClients=true"),
    ],
)
def test_keys_that_contradict_each_other_are_named(home: Home, strict: str, loose: str) -> None:
    config, notes = home.start(f"{SASL} {loose} {strict}")
    assert config
    assert demands_sasl(config)
    assert f"zoo.cfg:3: {loose.partition('=')[0]}: contradicts " in notes
    assert f"zoo.cfg:4: {strict.partition('=')[0]}, which is stricter and takes precedence" in notes


@pytest.mark.parametrize(
    "first", ["dataLogDir=DIRECTORY\\\n", "audit.file=DIRECTORY/audit ", "autopurge.purgeInteval=1;"]
)
@pytest.mark.parametrize("equals", ["=", ": ", " "])
def test_a_setting_inside_another_value_is_detected(home: Home, first: str, equals: str) -> None:
    """ZooKeeper reads a backslash at the end of a path so, too."""
    file = home.directory / "zoo.cfg"
    text = f"dataDir=DIRECTORY\n{first}sessionRequireClientSASLAuth{equals}true\n"
    file.write_text(text.replace("DIRECTORY", str(home.directory)))
    with pytest.raises(ConfigError, match=r":2: .* another setting, sessionRequireClientSASLAuth=true"):
        load_config(file, print)


@pytest.mark.parametrize(
    ("line", "right"),
    [
        ("httpAddress=127.0.0.1", "add metricsProvider.httpHost=127.0.0.1"),
        ("bindTo=127.0.0.1", "add metricsProvider.httpHost=127.0.0.1"),
        ("address=10.8.8.8", "add metricsProvider.httpHost=10.8.8.8"),
        ("enabled=false", "add metricsProvider.httpPort=-1"),
        ("tls.enabled=true", "this port supports only HTTP"),
        ("password=secret", "this port supports only HTTP"),
    ],
)
def test_an_unknown_key_that_would_close_the_port_for_metrics_is_refused(
    home: Home, line: str, right: str
) -> None:
    start = home.start(f"{PROMETHEUS} metricsProvider.{line}")
    assert start.config is None
    assert right in start.notes
    assert home.start(f"{PROMETHEUS} metricsProvider.maxQueueSize=7").config


@pytest.mark.parametrize(
    ("line", "right"),
    [
        ("admin.address=127.0.0.1", "admin.serverAddress=127.0.0.1"),
        ("admin.host=10.0.0.7", "admin.serverAddress=10.0.0.7"),
        ("admin.enabled=false", "admin.enableServer=false"),
        ("admin.server.enabled=no", "admin.enableServer=false"),
        ("admin.disabled=true", "admin.enableServer=false"),
        ("admin.snapshot=false", "admin.snapshot.enabled=false"),
        ("admin.https=true", "admin.forceHttps=true"),
        ("admin.requireAuth=true", "admin.needClientAuth=true"),
        ("admin.password=secret", "admin.needClientAuth=true"),
    ],
)
def test_an_unknown_key_that_would_close_the_admin_port_is_refused(home: Home, line: str, right: str) -> None:
    is_open = f"{ADMIN} admin.serverAddress=0.0.0.0"
    start = home.start(f"{is_open} {line}")
    assert start.config is None
    assert f"zoo.cfg:4: {line.partition('=')[0]}: unknown key; add {right}" in start.notes
    assert home.start(line).config  # there is no port
    assert home.start(f"{is_open} {line.partition('=')[0]}=").config


def test_a_user_has_a_password(home: Home) -> None:
    jaas = home.directory / "jaas"
    jaas.write_text(USERS.replace('"secret"', '""'))
    start = home.start(f"java.security.auth.login.config={jaas}")
    assert start.config is None
    assert "jaas:1: a user has no password" in start.notes


def test_a_file_for_the_audit_log_switches_it_on(home: Home) -> None:
    file = f"audit.file={home.directory}/audit.log"
    for lines, is_on in (file, True), (f"{file} audit.enable=false", False):
        config = home.start(lines).config
        assert config
        assert config.audit_enable == is_on


@pytest.mark.parametrize(
    "lines", [f"{TLS} clientPort=2181", f"{CERTIFICATES} client.portUnification=true ssl.clientAuth=need"]
)
def test_a_port_without_tls_brings_a_warning(
    home: Home, caplog: pytest.LogCaptureFixture, lines: str
) -> None:
    assert home.start(lines).config
    load_config(home.directory / "zoo.cfg")
    assert [record.levelname for record in caplog.records if "without TLS" in record.message] == ["WARNING"]


def test_a_port_without_tls_for_this_machine_brings_none(home: Home) -> None:
    assert "without TLS" not in home.start(f"{TLS} clientPort=2181 clientPortAddress=127.0.0.1").notes


def test_missing_options_of_a_running_zookeeper_are_detected(home: Home) -> None:
    line = "sessionRequireClientSASLAuth=true"
    properties = {"zookeeper.sessionRequireClientSASLAuth": "true"}
    assert [*missing_options(home.start(SASL).config, properties).values()] == [f"add {line} to zoo.cfg"]
    assert not missing_options(home.start(f"{SASL} {line}").config, properties)
    assert not missing_options(home.start(SASL, f"-Dzookeeper.{line}").config, properties)
    harmless = {
        "zookeeper.log.dir": "/log",
        "jute.maxbuffer": "9",
        "zookeeper.requireClientAuthScheme": "sasl",
    }
    assert not missing_options(home.start(SASL).config, harmless)


@pytest.mark.parametrize("secret", ["${MEMBER_SECRET_OF_ALL}", "secret=$MEMBER_SECRET_OF_ALL"])
@pytest.mark.parametrize("before", ["", "an-old-secret-that-has-been-used\n"])
def test_a_placeholder_is_not_accepted_as_the_secret(home: Home, secret: str, before: str) -> None:
    (home.directory / "secret").write_text(f"{before}{secret}\n")
    start = home.start(f"memberSecretFile={home.directory}/secret")
    assert start.config is None
    assert "secret: contains a placeholder" in start.notes


def test_a_placeholder_is_not_accepted_as_a_password(home: Home) -> None:
    start = home.start(f"{SASL} SASLAuthenticationProvider.superPassword=$(SUPER_PASSWORD)")
    assert start.config is None
    assert "zoo.cfg:3: SASLAuthenticationProvider.superPassword: is a placeholder" in start.notes
    jaas = home.directory / "jaas"
    jaas.write_text(USERS.replace("secret", "%PASSWORD%"))
    start = home.start(f"java.security.auth.login.config={jaas}")
    assert start.config is None
    assert "jaas:1: a user's password is a placeholder" in start.notes


@pytest.mark.parametrize("password", ["admins-password", "secret"])
def test_a_super_user_whose_password_everybody_can_guess_is_named(home: Home, password: str) -> None:
    jaas = home.directory / "jaas"
    jaas.write_text(USERS.replace("secret", password))
    lines = f"java.security.auth.login.config={jaas}"
    guess = "the password of the super user"
    notes = home.start(f"{lines} superUser=ann").notes
    assert f"zoo.cfg:2: java.security.auth.login.config: {guess} ann is easy to guess" in notes
    key = "SASLAuthenticationProvider.superPassword"
    assert (
        f"zoo.cfg:3: {key}: {guess} super is easy to guess" in home.start(f"{lines} {key}={password}").notes
    )
    assert "guess" not in home.start(f"{lines} superUser=bob").notes


def test_a_jaas_file_has_the_section_that_counts(home: Home) -> None:
    start = home.start(f"{SASL} sasl.serverconfig=Sever")
    assert start.config is None
    assert "has no section Sever" in start.notes


@pytest.mark.parametrize("text", ["", f"// {USERS}\n"])
def test_a_jaas_file_without_sections_is_refused_unless_an_option_names_it(home: Home, text: str) -> None:
    jaas = home.directory / "empty"
    jaas.write_text(text)
    setting = f"java.security.auth.login.config={jaas}"
    provider = "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
    for start in (home.start(setting), home.start(setting, f"-D{setting}")):
        assert start.config is None
        assert f"{jaas}: has no section Server; add it, or remove this setting" in start.notes
    start = home.start(provider, f"-D{setting}")  # as in kazoo's test harness
    assert start.config is not None
    assert start.config.sasl is None
    assert f"{jaas} has no sections, so SASL authentication is disabled" in start.notes


@pytest.mark.parametrize(
    ("lines", "options", "error"),
    [
        ("sessionRequireClientSASLAuth=true", "", "has no section Server"),
        ("", "-Dzookeeper.sessionRequireClientSASLAuth=true", "has no section Server"),
        ("enforce.auth.enabled=true enforce.auth.schemes=sasl", "", "has no section Server"),
        ("enforce.auth.enabled=true enforce.auth.schemes=digest,sasl", "", "has no section Server"),
        ("enforce.auth.schemes=sasl", "", "has no effect without enforce.auth.enabled"),
        ("sessionRequireClientSASLAut=true", "", "add sessionRequireClientSASLAuth=true"),
        (f"{TWO} quorum.auth.serverRequireSasl=true", "", "add memberSecretFile"),
    ],
)
def test_a_jaas_file_without_sections_does_not_satisfy_required_sasl(
    home: Home, lines: str, options: str, error: str
) -> None:
    jaas = home.directory / "empty"
    jaas.touch()
    start = home.start(lines, f"-Djava.security.auth.login.config={jaas} {options}")
    assert start.config is None
    assert error in start.notes


def test_a_jaas_file_of_another_program_does_not_apply_to_clients(home: Home) -> None:
    """But who names a super user means this one."""
    for option in (
        f"-D{SASL} -Dzookeeper.sasl.serverconfig=Sever",
        "-Djava.security.auth.login.config=/nowhere",
    ):
        assert home.start("", option).config
        assert home.start("superUser=ann", option).config is None


@pytest.mark.parametrize(
    ("guard", "protected"),
    [
        (f"{TLS} ssl.clientAuth=need", True),
        (f"{SASL} sessionRequireClientSASLAuth=true", True),
        ("clientPortAddress=127.0.0.1", True),
        ("", False),
        (f"{TLS} ssl.clientAuth=none", False),
    ],
)
def test_readers_open_no_port_beside_clients_that_are_checked(
    home: Home, guard: str, protected: bool
) -> None:
    alone = f"{guard} readers=2 server.1=10.0.0.7:2888:3888"
    start = home.start(alone)
    assert (start.config is None) == protected, start.notes
    if protected:
        assert "without authentication; set memberSecretFile" in start.notes
    firewall = "quorum.auth.enableSasl=false"
    assert (home.start(f"{alone} {firewall}").config is None) == protected
    assert home.start(f"{alone.replace('10.0.0.7', '127.0.0.1')} {firewall}").config
    for more in (
        "memberSecretFile=SECRET",
        f"sslQuorum=true {MEMBERS_STORES}",
        f"server.2=b:2888:3888 {firewall}",
    ):
        assert home.start(f"{alone} {more}").config


@pytest.mark.parametrize(
    ("lines", "address"),
    [
        ("clientPort=0", None),
        (f"clientPort=0 {TWO};2181", None),
        (f"clientPort=0 {TWO.replace(' ', ';2181 ')}", None),
        (TWO.replace(" ", ";0 "), None),
        ("clientPort=2181", 2181),
    ],
)
def test_port_0_disables_plaintext_if_there_is_a_tls_port(
    home: Home, lines: str, address: int | None
) -> None:
    config, notes = home.start(f"{TLS} {lines} memberSecretFile=SECRET")
    assert config, notes
    assert (config.client_port if config.client_port >= 0 else None) == address
    assert config.secure_client_port == 2281


def test_disabling_security_does_not_stop_the_start(home: Home) -> None:
    """What belongs to it may stay in the file."""
    off = "enforce.auth.enabled=false enforce.auth.schemes=sasl"
    assert home.start(f"{off} secureClientPort=no {CERTIFICATES} sslQuorum=no {TWO} {MEMBERS_STORES}").config


def test_options_in_scripts_are_no_protection(home: Home) -> None:
    script = home.directory / "java.env"
    script.write_text(
        '# -Dzookeeper.skipACL=no -Dzookeeper.sessionRequireClientSASLAuth=true\nX="-Xmx1g -Da=b"'
    )
    assert home.start(SASL).config
    option = 'export SERVER_JVMFLAGS="-Dzookeeper.sessionRequireClientSASLAuth=true"'
    (home.directory / "environment").write_text(option)
    assert home.start(SASL).config is None
    (home.directory / "environment").unlink()
    script.write_text(option, encoding="utf-16")
    assert home.start(SASL).config is None
    script.write_text(option)
    assert "add sessionRequireClientSASLAuth=true to" in home.start(SASL).notes
    assert home.start(f"{SASL} sessionRequireClientSASLAuth=true").config


@pytest.mark.parametrize(
    ("variable", "option"),
    [
        ("SERVER_JVMFLAGS", "-Dzookeeper.sessionRequireClientSASL=true"),
        ("SERVER_JVMFLAGS", "-Dzookeeper.SASLAuth=true"),
        ("SERVER_JVMFLAGS", "-D zookeeper.sessionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAGS", "-dzookeeper.sessionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAGS", "-Dzookeper.sessionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAGS", "-DZookeeper.sessionRequireClientSaslAuth=true"),
        ("SERVER_JVMFLAGS", "--Dzookeeper.sessionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAGS", "\u2013Dzookeeper.sessionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAGS", "-Xmx1g zookeeper.sessionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAGS", "sessionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAGS", "-zookeeper.sessionRequireClientSASLAuth=true"),
        ("CLIENT_JVMFLAGS", "-Dzookeeper.sessionRequireClientSASLAuth=true"),
        ("CLIENT_JVMFLAGS", "-DsessionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAG", "-Dzookeeper.sessionRequireClientSASLAuth=true"),
        ("KAFKA_OPTS", "-Xmx1g -Dzookeeper.sessionRequireClientSASLAuth=true"),
        ("KAFKA_OPTS", "-Dzookeeper.sesionRequireClientSASLAuth=true"),
        ("SERVER_JVMFLAGS", "-Dzookeeper.snapCount=9000,-Dzookeeper.sessionRequireClientSASLAuth=true"),
        *(
            ("SERVER_JVMFLAGS", f"{before}-Dzookeeper.sessionRequireClientSASLAuth=true")
            for before in ("-Xmx1g,", "-Xmx1g;", "-Xmx1g", "-XX:+UseG1GC,", "-J")
        ),
        ("JDK_JAVA_OPTIONS", "-J-Dzookeeper.sessionRequireClientSASLAuth=true"),
        ("sessionRequireClientSASLAuth", "true"),
        ("zookeeper.sessionRequireClientSASLAuth", "true"),
    ],
)
def test_a_malformed_option_leaves_nothing_open(home: Home, variable: str, option: str) -> None:
    config = home.start(SASL, option, variable).config
    assert config is None or demands_sasl(config)


@pytest.mark.parametrize("variable", ["SERVER_JVMFLAGS", "JVMFLAGS", "JDK_JAVA_OPTIONS", "java.env"])
@pytest.mark.parametrize("form", ["@{}", "-Xmx1g -XX:VMOptionsFile={}"])
def test_options_in_a_file_of_options_count(home: Home, variable: str, form: str) -> None:
    options = home.directory / "zk.options"
    options.write_text("# for the server\n-Xmx1g\n-Dzookeeper.sessionRequireClientSASLAuth=true\n")
    named = form.format(options)
    if variable == "java.env":
        (home.directory / variable).write_text(f"SERVER_JVMFLAGS={named}")
        named = ""
    config = home.start(SASL, named, variable).config
    assert config is None or demands_sasl(config)
    assert home.start(f"{SASL} sessionRequireClientSASLAuth=true", named, variable).config
    options.unlink()
    start = home.start(SASL, named, variable)
    assert (start.config is None) == variable.endswith("JVMFLAGS")  # coord does not read the others
    if start.config is None:
        assert "zk.options: cannot be read: No such file or directory; pass the -D options" in start.notes


@pytest.mark.parametrize("variable", ["SERVER_JVMFLAGS", "KAFKA_OPTS"])
@pytest.mark.parametrize("word", ["$(ZK_SECURITY_OPTS)", "$ZK_SECURITY_OPTS", "${ZK_SECURITY_OPTS}"])
def test_placeholders_for_options_are_detected(home: Home, variable: str, word: str) -> None:
    start = home.start(SASL, f"-Xmx1g {word}", variable)
    assert start.config is None
    assert start.notes.startswith(f"{variable}: {word} is an unexpanded placeholder")


@pytest.mark.parametrize("variable", ["SERVER_JVMFLAGS", "KAFKA_OPTS", "JDK_JAVA_OPTIONS", "java.env"])
def test_ordinary_java_options_are_ignored(home: Home, variable: str) -> None:
    options = (
        "-Xmx1g -Xms$HEAP -XX:+UseG1GC -XX:-DisableExplicitGC -XX:HeapDumpPath=/var/zk-Dumps -verbose:gc "
        "-cp /a/my-Data/x.jar:/b --add-opens=java.base/java.lang=ALL-UNNAMED -javaagent:/jmx.jar=7071:/a "
        "-XX:OnOutOfMemoryError='kill -9 %p' -Xlog:gc*:file=/gc.log:time:filecount=10 -Dcom.example.mail=a@b"
    )
    if variable == "java.env":
        (home.directory / variable).write_text(f'SERVER_JVMFLAGS="{options} $SERVER_JVMFLAGS" "$@"')
        options = ""
    quiet = home.start("")
    assert home.start("", options, variable) == quiet


@pytest.mark.parametrize("variable", ["SERVER_JVMFLAGS", "KAFKA_OPTS"])
@pytest.mark.parametrize(
    ("option", "key", "done"),
    [
        ("enforce.auth=true", "enforce.auth.enabled", "enforce.auth.enabled=true enforce.auth.schemes=sasl"),
        ("clientAuth=need", "ssl.clientAuth", TLS),
        ("audit=true", "audit.enable", "audit.enable=true"),
        ("admin.snapshot=false", "admin.snapshot.enabled", ""),
    ],
)
def test_half_the_name_of_an_option_leaves_nothing_open(
    home: Home, variable: str, option: str, key: str, done: str
) -> None:
    open_lines = f"{SASL} {ADMIN}" if key.startswith("admin.") else SASL
    start = home.start(open_lines, f"-Dzookeeper.{option}", variable)
    assert start.config is None
    assert key in start.notes
    assert home.start(f"{SASL} {done}", f"-Dzookeeper.{option}", variable).config
    assert home.start(SASL, "-Dzookeeper.sasl.client=true -Dzookeeper.quorum=zk1:2181", variable).config


def test_options_for_a_port_that_is_closed_stop_no_server(home: Home) -> None:
    options = "-Dzookeeper.admin.enableServer=false -Dzookeeper.admin.serverAddress=127.0.0.1"
    assert home.start("", options, "KAFKA_OPTS").config
    (home.directory / "java.env").write_text(f'SERVER_JVMFLAGS="{options}"')
    assert home.start("").config
    assert home.start(f"{ADMIN} admin.serverAddress=0.0.0.0").config is None


def test_the_dynamic_file_protects_as_zoo_cfg_does(home: Home) -> None:
    dynamic = home.directory / "dynamic"
    dynamic.write_text("sessionRequireClientSASLAuth=true")
    (home.directory / "java.env").write_text("JVMFLAGS=-Dzookeeper.sessionRequireClientSASLAuth=true")
    config, notes = home.start(f"{SASL} dynamicConfigFile={dynamic}")
    assert config, notes
    assert demands_sasl(config)


def test_the_file_environment_of_debian_has_no_options(home: Home) -> None:
    text = 'ZOOMAIN="org.apache.zookeeper.server.quorum.QuorumPeerMain"\nJAVA_OPTS="-Dcom.example=1"'
    (home.directory / "environment").write_text(text)
    assert "Java options" not in home.start("").notes


def test_options_for_clients_stop_no_server(home: Home) -> None:
    options = "-Dzookeeper.client.secure=true -Dzookeeper.ssl.trustStore.location=CA"
    assert home.start("", options, "CLIENT_JVMFLAGS").config
    assert home.start("", options, "KAFKA_OPTS").config
    more = f"{options} -Dzookeeper.fips-mode=true -Dzookeeper.ssl.keyStore.location=CA"
    assert home.start(f"{TLS} ssl.clientAuth=none", more, "CLIENT_JVMFLAGS").config


# -- containers -----------------------------------------------------------------------------------------

EXTRA = "sessionRequireClientSASLAuth=true java.security.auth.login.config=JAAS"
MEMBERS = {"ZOO_SERVERS": TWO, "ZOO_MY_ID": "1"}
OWN_VARIABLES = {"ZOO_ADMINSERVER_ENABLED": "false", "ZOO_CFG_EXTRA": EXTRA}
FOREIGN_VARIABLES = {
    "ALLOW_ANONYMOUS_LOGIN": "no",
    "ZOO_ENABLE_AUTH": "yes",
    "ZOO_SERVER_USERS": "kafka",
    "ZOO_SERVER_PASSWORDS": "secret",
    "ZOO_SERVER_PASSWORDS_FILE": "/secret",
    "ZOO_ENABLE_QUORUM_AUTH": "yes",
    "ZOO_TLS_CLIENT_ENABLE": "true",
    "ZOO_TLS_PORT_NUMBER": "3181",
    "ZOO_TLS_QUORUM_ENABLE": "true",
    "ZOO_ENABLE_ADMIN_SERVER": "no",
}


def test_the_table_has_all_variables_that_protect() -> None:
    assert FOREIGN_VARIABLES.keys() == CONTAINER_VARIABLES.keys()


def in_container(home: Home, files: Mapping[str, str], variables: Mapping[str, str]) -> Start:
    directories = {"ZOO_CONF_DIR": str(home.directory / "conf"), "ZOO_DATA_DIR": str(home.directory / "data")}
    words = re.compile("|".join(files))
    named = {name: words.sub(lambda one: files[one[0]], value) for name, value in variables.items()}
    try:
        environment = {**directories, **named}
        return Start(
            read_config(write_configuration(environment, "host"), environment, in_container=True), ""
        )
    except ConfigError as error:
        return Start(None, str(error))


@pytest.mark.sampled
@pytest.mark.parametrize("name", FOREIGN_VARIABLES)
def test_variables_of_other_images_stop_the_start(home: Home, files: Mapping[str, str], name: str) -> None:
    value = FOREIGN_VARIABLES[name]
    for variables in {name: value}, {misspelt(name): value}, {name: ""}, {name.lower(): value}:
        start = in_container(home, files, {**variables, **MEMBERS})
        assert start.config is None
        assert start.notes.startswith(next(iter(variables)))
    off = "yes" if value == "no" else "no"
    assert in_container(home, files, {name: off}).config


UNKNOWN_VARIABLES = {
    "ZOOKEEPER_SECURE_CLIENT_PORT": "2281",
    "ZOOKEEPER_CLIENT_PORT_ADDRESS": "127.0.0.1",
    "ZOOKEEPER_SSL_CLIENT_AUTH": "need",
    "ZOOKEEPER_SSL_KEYSTORE_LOCATION": "/server.jks",
    "ZOOKEEPER_SSL_OCPS": "true",
    "ZOOKEEPER_SSL_QUORUM": "true",
    "ZOOKEEPER_SSL_QUORUM_CLIENT_AUTH": "need",
    "ZOOKEEPER_QUORUM_AUTH_ENABLE_SASL": "true",
    "ZOOKEEPER_AUTH_PROVIDER_SASL": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
    "ZOOKEEPER_AUTH_PROVIDER_X509": "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
    "ZOOKEEPER_ADMIN_ENABLE_SERVER": "false",
    "ZOO_TLS_CLIENT_KEYSTORE_FILE": "/server.jks",
    "ZOO_TLS_QUORUM_CLIENT_AUTH": "need",
    "ZOO_QUORUM_SERVER_PASSWORDS": "secret",
    "ZOO_PASSWORD": "k8Zr2mQv7xLp",
    "ZK_ENABLE_AUTH": "yes",
    "ZOO_EXTRA_CFG": EXTRA,
    "ZOO_KEYSTORE_LOCATION": "/server.jks",
    "ZOO_TRUST_STORE": "/ca.jks",
    "ZOO_REQUIRE_CLIENT_CERT": "yes",
    "ZOO_SECURE": "true",
    "ZOO_JAAS_FILE": "/jaas.conf",
    "ZOO_ALLOW_ANONYMOUS": "no",
    "ZOO_ALLOW_PLAINTEXT": "false",
    "ZOO_DISABLE_TLS": "no",
    "COORD_CFG_EXTRA": EXTRA,
    "COORD_SESSION_REQUIRE_CLIENT_SASL_AUTH": "true",
    "ZOOCFG_EXTRA": "clientPortAddress=127.0.0.1",
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", UNKNOWN_VARIABLES)
def test_unknown_variables_that_speak_of_protection_stop_the_start(
    home: Home, files: Mapping[str, str], name: str
) -> None:
    start = in_container(home, files, {name: UNKNOWN_VARIABLES[name], **MEMBERS})
    assert start.config is None
    assert start.notes.startswith(f"{name}: ")


@pytest.mark.parametrize("name", ["ZOO_LISTEN_ALLIPS_ENABLED", "ZOOKEEPER_QUORUM_LISTEN_ON_ALL_IPS"])
def test_a_request_for_one_member_address_is_met_by_default(
    home: Home, files: Mapping[str, str], name: str
) -> None:
    refused = in_container(home, files, {name: "no", **MEMBERS})
    assert "add quorumListenOnAllIPs=" in refused.notes
    assert in_container(home, files, {name: "yes", **MEMBERS}).config
    assert in_container(home, files, {name: "no"}).config  # it has no port for members


def test_unknown_variables_that_ask_for_nothing_stop_nothing(home: Home, files: Mapping[str, str]) -> None:
    off = {
        "ZOOKEEPER_SSL_CLIENT_AUTH": "none",
        "ZOOKEEPER_SASL_ENABLED": "false",
        "ZOO_TLS_CLIENT_KEYSTORE_FILE": "",
        "ZOO_CLIENT_PASSWORD": "",
        "ZOO_ALLOW_ANONYMOUS": "yes",
        "ZOO_INSECURE": "yes",
        "ZOO_REQUIRE_CLIENT_CERT": "no",
        "ZK_TLS_PORT": "tcp://10.0.0.1:2181",
        "ZK_TLS_SERVICE_PORT": "2181",
        "ZK_TLS_PORT_2181_TCP_ADDR": "10.0.0.1",
        "ZOO_TLS_CLIENT_ENABLE": "false",
        "ZOO_TLS_CLIENT_AUTH": "need",
        "COORD_AUTH": "digest:ann:secret",
        "COORD_TLS_CA": "/ca.pem",
    }
    assert in_container(home, files, off).config
    done = {"ZOOKEEPER_AUTH_PROVIDER_SASL": "SASLAuthenticationProvider", "ZOO_CFG_EXTRA": SASL}
    assert in_container(home, files, done).config
    members = "sslQuorum=true ssl.quorum.keyStore.location=CERT ssl.quorum.trustStore.location=CA"
    done = {"ZOO_TLS_QUORUM_KEYSTORE_FILE": "/server.jks", "ZOO_CFG_EXTRA": members}
    assert in_container(home, files, done).config


def test_variables_that_leave_nothing_open_are_named(
    home: Home, files: Mapping[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    variables = {"ZOOKEEPER_CLIENT_PORT": "2182", "ZOOKEEPER_PORT": "tcp://10.0.0.1:2181"}
    assert in_container(home, files, variables).config
    assert caplog.messages == [
        "ZOOKEEPER_CLIENT_PORT has no effect; add clientPort= to ZOO_CFG_EXTRA instead"
    ]


@pytest.mark.parametrize(
    ("variables", "line"),
    [
        ({"ZOO_ENABLE_AUTH": "yes"}, "sessionRequireClientSASLAuth=true"),
        ({"ZOO_CFG_EXTRA": "sessionRequireClientSASLAuth=true"}, "sessionRequireClientSASLAuth=true"),
        ({"ZOOKEEPER_SSL_CLIENT_AUTH": "need"}, "secureClientPort=2281"),
        ({"ZOO_ADMINSERVER_ENABLED": "false"}, ""),
        ({"ZOO_ENABLE_AUTH": "no", "ZOO_SERVERS": "server.1=a:2888:3888"}, ""),
        ({"ZOOKEEPER_SECURE_CLIENT_PORT": "tcp://10.0.0.1:2281"}, ""),
    ],
)
def test_variables_for_containers_protect_no_other_server(
    home: Home, files: Mapping[str, str], variables: Mapping[str, str], line: str
) -> None:
    """`coord serve` does not read them; a zoo.cfg that has what they ask for starts."""
    file = home.directory / "zoo.cfg"
    file.write_text(f"dataDir={home.directory}\n")
    if line:
        for given in file, None:
            with pytest.raises(ConfigError, match=f"^{next(iter(variables))}: "):
                read_config(given, variables)
        more = f"{SASL} {CERTIFICATES} secureClientPort=2281 sessionRequireClientSASLAuth=true"
        assert home.start(more).config
    assert read_config(file, variables)


def test_own_variables_protect_or_stop_the_start(home: Home, files: Mapping[str, str]) -> None:
    for name, value in OWN_VARIABLES.items():
        config, notes = in_container(home, files, {name: value})
        assert config, notes
        assert not config.admin_enable_server or demands_sasl(config)
        assert in_container(home, files, {misspelt(name): value}).notes.endswith(" to ZOO_CFG_EXTRA")
    assert in_container(home, files, {"ZOO_ADMINSERVER_ENABLED": ""}).config is None
    both = {"ZOO_ADMINSERVER_ENABLED": "false", "ZOO_CFG_EXTRA": "admin.enableServer=true"}
    config, notes = in_container(home, files, both)
    assert config, notes
    assert not config.admin_enable_server


def test_variables_that_do_not_change_the_users_file_stop_the_start(
    home: Home, files: Mapping[str, str]
) -> None:
    (home.directory / "conf").mkdir()
    file = home.directory / "conf/zoo.cfg"
    file.write_text(f"dataDir={home.directory}/data\n")
    assert in_container(home, files, {"ZOO_CFG_EXTRA": "snapCount=7", "ZOO_TICK_TIME": "2"}).config
    start = in_container(home, files, {"ZOO_CFG_EXTRA": EXTRA})
    assert start.notes.startswith(f"ZOO_CFG_EXTRA: does not change {file}; add {EXTRA.split()[0]} and ")


def test_java_options_have_what_a_variable_asks_for(home: Home) -> None:
    assert home.start(SASL).config
    variables = {
        "ZOO_ENABLE_AUTH": "yes",
        "SERVER_JVMFLAGS": "-Dzookeeper.sessionRequireClientSASLAuth=true",
    }
    assert demands_sasl(read_config(home.directory / "zoo.cfg", variables))


# -- unauthenticated clients ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    "lines",
    [
        "sessionRequireClientSASLAuth=yes",
        "sessionRequireClientSASLAuth=true enforce.auth.enabled=true enforce.auth.schemes=digest",
        "enforce.auth.enabled=yes enforce.auth.schemes=sasl enforce.auth.enabled=no",
    ],
)
async def test_an_unauthenticated_client_is_rejected(home: Home, lines: str) -> None:
    config, notes = home.start(f"{SASL} clientPort=0 clientPortAddress=127.0.0.1 {lines}")
    assert config, notes
    async with trio.open_nursery() as nursery:
        server = await nursery.start(Server(config).run)
        for proof in [], [("digest", "nobody:made-up")]:
            with pytest.raises(SessionClosedRequireSaslAuth):
                async with coord.connect(f"127.0.0.1:{server.port}", auth=proof) as zk:
                    await zk.children("/")
        async with coord.connect(f"127.0.0.1:{server.port}", sasl=("ann", "secret")) as zk:
            assert await zk.children("/")
        nursery.cancel_scope.cancel()


def test_a_value_of_a_java_option_may_stand_in_quotes() -> None:
    """Shells leave them in when they split the variable."""
    text = """-Xmx1g -Dzookeeper.ssl.protocol="TLSv1.3" -Dzookeeper.maxCnxns='7' -Dlast=1"""
    assert [option[1:] for option in java_options({"SERVER_JVMFLAGS": text})] == [
        ("zookeeper.ssl.protocol", "TLSv1.3"),
        ("zookeeper.maxCnxns", "7"),
        ("last", "1"),
    ]


# -- one slip each ----------------------------------------------------------------------------------------


@pytest.fixture
def revoked(tmp_path: Path, files: dict[str, str]) -> Home:
    """A home where CA stands for a file that revokes a certificate."""
    authority = Authority(tmp_path)
    authority.revoke(authority.issue())
    return Home(tmp_path, {**files, "CA": str(authority.file)})


@pytest.mark.parametrize(
    ("lines", "key"),
    [
        (TLS, "ssl.crl"),
        (f"{TLS} ssl.clientAuth=want", "ssl.crl"),
        (f"{CERTIFICATES} client.portUnification=true", "ssl.crl"),
        (MEMBERS_TLS, "ssl.quorum.crl"),
        (f"{TWO} {MEMBERS_STORES} portUnification=true", "ssl.quorum.crl"),
        (f"{ADMIN} {MEMBERS_STORES} admin.forceHttps=true admin.needClientAuth=true", "ssl.quorum.crl"),
    ],
)
def test_a_list_of_revoked_certificates_counts(revoked: Home, lines: str, key: str) -> None:
    start = revoked.start(lines)
    assert start.config is None
    assert f"has no effect unless {key}=true" in start.notes
    for value in "true", "false":
        assert revoked.start(f"{lines} {key}={value}").config


@pytest.mark.parametrize(
    "lines", [f"{TLS} ssl.clientAuth=none", f"{ADMIN} {MEMBERS_STORES} admin.forceHttps=true"]
)
def test_a_list_is_not_needed_where_nobody_shows_a_certificate(revoked: Home, lines: str) -> None:
    assert revoked.start(lines).config


@pytest.mark.parametrize("words", ["*,!ydld", "!dump", "*,-dump", "srvr, ^dump"])
def test_no_four_letter_word_can_be_excluded(home: Home, words: str) -> None:
    (home.directory / "zoo.cfg").write_text(f"dataDir={home.directory}\n4lw.commands.whitelist={words}")
    with pytest.raises(
        ConfigError, match=r"zoo\.cfg:2: 4lw\.commands\.whitelist: .*exclusions are not .*dump, envi"
    ):
        load_config(home.directory / "zoo.cfg")


def test_optional_sasl_authentication_is_noted(home: Home) -> None:
    line = "zoo.cfg:2: java.security.auth.login.config: authentication is optional"
    loose = home.start(SASL).notes
    assert line in loose
    assert "sessionRequireClientSASLAuth=true to require it" in loose
    assert "is optional" not in home.start(f"{SASL} sessionRequireClientSASLAuth=true").notes


@pytest.mark.slow
def test_secrets_that_everybody_can_read(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    key, jaas, password = authority.issue("localhost"), tmp_path / "jaas", tmp_path / "password"
    jaas.write_text(USERS)
    password.write_text("secret")
    home = Home(tmp_path, {"CERT": str(key), "CA": str(authority.file), "JAAS": str(jaas)})
    (tmp_path / "zoo.cfg").touch(mode=0o600)
    lines = f"{TLS} {SASL}"
    for file, what in (key, "the private key"), (jaas, "the clients' passwords"):
        file.chmod(0o644)
        assert f"{file}: every user of this machine can read {what}; run chmod 600" in home.start(lines).notes
        file.chmod(0o640)  # a group may be the server's own
        assert f"{file}: every" not in home.start(lines).notes
    key.chmod(0o644)
    for closed, opening in (
        ("ssl.keyStore.password=secret", tmp_path / "zoo.cfg"),
        (f"ssl.keyStore.passwordPath={password}", password),
    ):
        opening.chmod(0o600)
        assert "every user" not in home.start(f"{lines} {closed}").notes
        opening.chmod(0o644)
        assert f"{key}: every user" in home.start(f"{lines} {closed}").notes


@pytest.mark.parametrize(
    ("guard", "named"),
    [
        (f"{ADMIN} {MEMBERS_STORES} admin.forceHttps=true", "admin.forceHttps"),
        (
            f"{ADMIN} {MEMBERS_STORES} admin.forceHttps=true admin.needClientAuth=true",
            "admin.needClientAuth",
        ),
        (f"{ADMIN} admin.serverAddress=127.0.0.1", "admin.serverAddress"),
        ("admin.enableServer=false", "admin.enableServer=false"),
    ],
)
def test_open_metrics_beside_a_closed_admin_port_cause_a_warning(home: Home, guard: str, named: str) -> None:
    notes = home.start(f"{guard} {PROMETHEUS}").notes
    assert f"{named}: does not protect the metrics" in notes
    assert "metricsProvider.httpHost=127.0.0.1 to allow local access only" in notes
    for quiet in f"{guard} {PROMETHEUS} metricsProvider.httpHost=127.0.0.1", guard, PROMETHEUS:
        assert "does not protect" not in home.start(quiet).notes


def test_an_address_for_one_port_only_is_named(home: Home) -> None:
    local = f"{TLS} clientPort=2181 clientPortAddress=127.0.0.1"
    assert "secureClientPort, which listens on all interfaces" in home.start(local).notes
    (home.directory / "dynamic").write_text("clientPortAddress=127.0.0.1")
    elsewhere = local.replace("clientPortAddress=127.0.0.1", f"dynamicConfigFile={home.directory}/dynamic")
    assert "secureClientPort, which listens on all interfaces" in home.start(elsewhere).notes
    for address in "127.0.0.1", "0.0.0.0":
        assert "all interfaces" not in home.start(f"{local} secureClientPortAddress={address}").notes


@pytest.mark.parametrize("password", ["secret", "secrets1", "hunter2hunter2hunter2hunter2"])
def test_the_super_users_password_is_no_digest(home: Home, password: str) -> None:
    key = "DigestAuthenticationProvider.superDigest"
    start = home.start(f"{key}=super:{password}")
    assert start.config is None
    assert "printf super:PASSWORD | openssl sha1 -binary | base64" in start.notes
    assert password not in start.notes


@pytest.mark.parametrize(
    ("lines", "remedy"),
    [
        (
            "secureClientPort=2281 ssl.keyStore.location=CERT",
            "secureClientPort: requires ssl.trustStore.location=",
        ),
        (
            "secureClientPort=2281 ssl.keyStore.location=CERT ssl.trustStore.location=",
            "zoo.cfg:4: ssl.trustStore.location: requires ssl.trustStore.location=",
        ),
        ("secureClientPort=2281 ssl.keyStore.location=CERT", ", set ssl.clientAuth=none"),
        ("secureClientPort=2281", "secureClientPort: requires ssl.keyStore.location="),
        (
            f"{TWO} sslQuorum=true ssl.quorum.keyStore.location=CERT",
            "requires ssl.quorum.trustStore.location=",
        ),
        (f"{SASL} enforce.auth.enabled=true enforce.auth.schemes=SASL", "sasl, x509, in lower case"),
    ],
)
def test_an_error_names_the_line_that_fixes_it(home: Home, lines: str, remedy: str) -> None:
    start = home.start(lines)
    assert start.config is None
    assert remedy in start.notes


@pytest.mark.parametrize(
    "extra",
    [
        "snapCount=7;tickTime=2000",
        "snapCount=7; tickTime=2000",
        f"{EXTRA.replace(' ', ';')}",
        "tickTime=2,snapCount=7",
    ],
)
def test_blanks_separate_the_lines_in_a_variable(home: Home, files: Mapping[str, str], extra: str) -> None:
    start = in_container(home, files, {"ZOO_CFG_EXTRA": extra})
    assert start.config is None
    assert start.notes.startswith("ZOO_CFG_EXTRA: ")
    assert "separate the entries with spaces" in start.notes
    for usual in "X509AuthenticationProvider.superUser=CN=ann,O=Example", "server.1=a:2888:3888;2181":
        assert in_container(home, files, {"ZOO_CFG_EXTRA": usual}).config


def test_optional_client_certificates_are_noted(home: Home) -> None:
    assert "clients without a certificate are also accepted" in home.start(f"{TLS} ssl.clientAuth=want").notes
    assert "without a certificate" not in home.start(f"{TLS} ssl.clientAuth=need").notes


def test_a_super_users_password_from_a_tutorial_is_noticed(home: Home) -> None:
    key = "DigestAuthenticationProvider.superDigest"
    for password in "admin", "PASSWORD", "":
        for function, algorithm in (sha1, "SHA1"), (sha256, "SHA-256"):
            digest = b64encode(function(f"super:{password}".encode()).digest()).decode()
            hashed = f"DigestAuthenticationProvider.digestAlg={algorithm}"
            known = home.start(f"{key}=super:{digest} {hashed}").notes
            assert f"zoo.cfg:2: {key}: the super user's password is easy to guess" in known
    assert "guess" not in home.start(f"{key}=super:AAAAxLMiHGwaqBvst5y6rkB6HQs=").notes


def test_a_line_that_a_comment_has_swallowed_is_named(home: Home) -> None:
    file = home.directory / "zoo.cfg"

    def warnings(comment: str) -> list[str]:
        file.write_text(f"dataDir={home.directory}\n{comment}\n")
        notes: list[str] = []
        load_config(file, notes.append)
        return notes

    setting = "clientPortAddress=127.0.0.1"
    for before in "# clients: see the wiki", "# see the wiki.", "#wiki":
        assert warnings(before + setting) == [
            f"{file}:2: {setting} is part of a comment; move it to its own line"
        ]
    for comment in (
        *(
            f"# {setting}",
            f"#{setting}",
            f"## {setting}",
            f"# -Dzookeeper.{setting}",
            "# ssl.quorum.crl=true",
        ),
        *("# metricsProvider.ssl.keyStore.location=/x", "# the-clientPortAddress is 127.0.0.1"),
        *("# see theclientPortAddress below", "# wikiclientPort=2181"),
    ):
        assert warnings(comment) == []


@pytest.mark.slow
def test_a_trust_store_that_lets_in_too_many_is_noticed(tmp_path: Path, files: Mapping[str, str]) -> None:
    public = tmp_path / "public.pem"
    public.write_bytes(b"".join(trustme.CA().cert_pem.bytes() for _ in range(21)))
    home = Home(tmp_path, {**files, "PUBLIC": str(public)})
    lines = "secureClientPort=2281 ssl.keyStore.location=CERT ssl.trustStore.location="
    many, key = (
        "a client certificate from any of 21 CAs is accepted",
        "the trust store contains a private key",
    )
    assert f"{public}: {many}" in home.start(f"{lines}PUBLIC").notes
    assert many in home.start(f"{lines}PUBLIC ssl.clientAuth=want").notes
    assert f"{files['CERT']}: {key}" in home.start(f"{lines}CERT").notes
    for quiet in f"{lines}PUBLIC ssl.clientAuth=none", f"{lines}CA":
        notes = home.start(quiet).notes
        assert many not in notes
        assert key not in notes


def test_the_dynamic_file_names_no_other(home: Home) -> None:
    dynamic = home.directory / "dynamic"
    dynamic.write_text("dynamicConfigFile=another")
    start = home.start(f"dynamicConfigFile={dynamic}")
    assert start == Start(
        None, f"{dynamic}: dynamicConfigFile: this key is allowed only in {home.directory}/zoo.cfg"
    )
