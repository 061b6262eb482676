"""A server starts unless it would be less secure than its operator asked for, and adding the lines that an
error suggests makes it start. `test_security_keys.py` tests the other direction."""

from __future__ import annotations

import re
from collections.abc import Mapping

import pytest

from coord.config.keys import WHITELIST
from coord.errors import ConfigError
from coord.operating.commands.serve import read_config
from tests.unit.config import test_security_keys
from tests.unit.config.test_security_keys import (
    ADMIN,
    CASES,
    CERTIFICATES,
    FOREIGN_VARIABLES,
    MEMBERS,
    MEMBERS_STORES,
    MEMBERS_TLS,
    PROMETHEUS,
    REFUSED,
    SASL,
    TLS,
    TWO,
    UNKNOWN_VARIABLES,
    Home,
    demands_sasl,
    in_container,
    misspelt,
)

files, home = test_security_keys.files, test_security_keys.home

PROVIDERS = "org.apache.zookeeper.server.auth"
SASL_PROVIDER = f"authProvider.1={PROVIDERS}.SASLAuthenticationProvider"
NETTY = "serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory"
OPEN_ADMIN = f"{ADMIN} admin.serverAddress=0.0.0.0"
QUORUM_SASL = (
    "quorum.auth.enableSasl=true quorum.auth.learnerRequireSasl=true quorum.auth.serverRequireSasl=true"
)
KAFKA = f"{SASL_PROVIDER} requireClientAuthScheme=sasl jaasLoginRenew=3600000 maxClientCnxns=0"
WARNING = "UNAUTHENTICATED CLIENTS ARE ACCEPTED"


@pytest.mark.sampled
@pytest.mark.parametrize("key", [key for key in CASES if key not in REFUSED])
def test_a_redundant_setting_never_stops_the_start(home: Home, key: str) -> None:
    strict, _, more, holds = CASES[key]
    line = f"{key}={strict}"
    options = f"-Dzookeeper.{line} -D{line} -Dzookeeper.{misspelt(key)}={strict}"
    (home.directory / "java.env").write_text(f'SERVER_JVMFLAGS="-Dzookeeper.{line}"')
    variables = {"KAFKA_OPTS": options, "JAVA_TOOL_OPTIONS": f"-Dzookeeper.{line}"}
    config, error = home.start_in(f"{more} {line} zookeeper.{line}", {**variables, key: strict})
    assert config, error
    assert holds(config)


SAFE_LINES = {
    # The mitigations in ZooKeeper's security advisories.
    "CVE-2017-5637": f"{WHITELIST}=ruok,mntr,srvr",
    "CVE-2018-8012 with a secret": f"{TWO} {QUORUM_SASL} memberSecretFile=SECRET",
    "CVE-2018-8012 with certificates": f"{MEMBERS_TLS} {QUORUM_SASL}",
    "CVE-2018-8012 without other members": QUORUM_SASL,
    "CVE-2024-51504": f"{OPEN_ADMIN} IPAuthenticationProvider.usexforwardedfor=false",
    "CVE-2025-58457, commands": f"{OPEN_ADMIN} admin.snapshot.enabled=false admin.restore.enabled=false",
    "CVE-2025-58457, port": f"{OPEN_ADMIN} admin.enableServer=false admin.restore.enabled=false",
    "CVE-2026-24281": (
        f"{TLS} {MEMBERS_TLS} ssl.allowReverseDnsLookup=false ssl.quorum.allowReverseDnsLookup=false"
    ),
    # ZooKeeper's documentation, and the files of popular images.
    "TLS for members, first restart": f"{TWO} sslQuorum=false portUnification=true {NETTY} {MEMBERS_STORES}",
    "TLS for members, second restart": f"{MEMBERS_TLS} portUnification=true {NETTY}",
    "HTTPS": f"{OPEN_ADMIN} {MEMBERS_STORES} admin.forceHttps=true admin.needClientAuth=true",
    "Prometheus": f"{PROMETHEUS} metricsProvider.httpPort=7000 metricsProvider.exportJvmInfo=true",
    "Kafka": f"{KAFKA} admin.enableServer=false",
    "Confluent": (
        f"{TLS} {NETTY} authProvider.x509={PROVIDERS}.X509AuthenticationProvider ssl.clientAuth=need "
        "ssl.ocsp=false ssl.crl=false serverCnxnSocket=netty clientCnxnSocket=netty"
    ),
    "Strimzi": (
        f"{WHITELIST}=* standaloneEnabled=false reconfigEnabled=true {NETTY} secureClientPort=2181 "
        f"{CERTIFICATES} ssl.clientAuth=need sslQuorum=true {MEMBERS_STORES} ssl.quorum.clientAuth=need "
        "server.1=0.0.0.0:2888:3888:participant;127.0.0.1:12181 "
        "server.2=b:2888:3888:participant;127.0.0.1:12181"
    ),
    # Settings that switch something off, are redundant, or belong to other programs.
    "other words for off": "audit.enable=off sslQuorum=0 enforce.auth.enabled=off admin.enableServer=off",
    "unknown features": f"{OPEN_ADMIN} jmx.enabled=false admin.sendServerVersion=false ssl.enabled=false",
    "misspelled and off": "enforce.auth.enable=false ssl.crll=false",
    "misspelled and redundant": f"{SASL} sessionRequireClientSASLAuth=true sessionRequireClientSaslAuth=true",
    "defaults without TLS": "ssl.hostnameVerification=true zookeeper.ssl.hostnameVerification=true",
    "empty scheme": "requireClientAuthScheme=",
    "no schemes": f"{SASL} sessionRequireClientSASLAuth=true enforce.auth.enabled=true",
    "schemes beside certificates": f"{TLS} enforce.auth.schemes=x509",
    "address of a local server": "clientPortAddress=127.0.0.1 secureClientPortAddress=127.0.0.1",
    "closed metrics port": f"{PROMETHEUS} metricsProvider.httpPort=-1 metricsProvider.httpsPort=7443",
    "unknown key for a local port": f"{ADMIN} admin.address=127.0.0.1",
    "keys of clients": (
        "sasl.client=false server.principal=zk/a zookeeper.set.acl=true zookeeper.ssl.client.enable=true "
        "zookeeper.ssl.truststore.location=t.jks"
    ),
}


@pytest.mark.sampled
@pytest.mark.parametrize("name", SAFE_LINES)
def test_a_safe_file_starts(home: Home, name: str) -> None:
    config, notes = home.start(SAFE_LINES[name])
    assert config, notes


@pytest.mark.parametrize(
    "lines",
    [
        "frobnicate=1",
        "ticktime=2000",
        "maxClientCnxn=100",
        "broker.id=0",
        "myid=1",
        "skipACLs=yes",
        "clientPortAdress=0.0.0.0",
        "quorum.auth.learner.loginContext=QuorumLearner",
        "datalogdir=log dataLogDir=log",
    ],
)
def test_an_unknown_key_that_asks_for_no_protection_causes_a_warning(home: Home, lines: str) -> None:
    config, notes = home.start(lines)
    assert config, notes
    assert f"{lines.partition('=')[0]}: unknown key" in notes


@pytest.mark.parametrize(
    "lines",
    [
        "requireAuth=true",
        "allowAnonymous=false",
        "bindAddress=127.0.0.1",
        "clientPortSsl=2281",
        "audit.fle=audit.log",
        f"ssl.enabledProtocol=TLSv1.3 {TLS}",
        "sever.2=b:2888:3888",
        "Server.123=b:2888:3888;2181",
        "datalogdir=log dataLogDir=other",
        "datalogdir=log archiveDir=log",
    ],
)
def test_an_unknown_key_that_may_protect_the_server_or_its_data_stops_the_start(
    home: Home, lines: str
) -> None:
    config, error = home.start(lines)
    assert config is None
    assert f"{lines.partition('=')[0]}: unknown key" in error


KAFKA_CLIENT = "-Dzookeeper.ssl.client.enable=true -Dzookeeper.ssl.truststore.location=t.jks"


@pytest.mark.parametrize(
    ("lines", "variable", "options"),
    [
        ("", "JAVA_OPTS", "$JAVA_OPTS -Xmx1g"),
        ("", "SERVER_JVMFLAGS", "$SERVER_JVMFLAGS -Xmx1g"),
        ("", "ES_JAVA_OPTS", "@/nowhere/jvm.options"),
        ("", "KAFKA_OPTS", KAFKA_CLIENT),
        (TLS, "KAFKA_OPTS", KAFKA_CLIENT),
        ("", "PULSAR_EXTRA_OPTS", "-Dzookeeper.maxCnxns=7"),
        (SASL_PROVIDER, "KAFKA_OPTS", "-Djava.security.auth.login.config=/nowhere/broker.conf"),
        (OPEN_ADMIN, "JVMFLAGS", "-Dzookeeper.admin.restore.enabled=false -Dlog4j2.formatMsgNoLookups=true"),
        ("", "java.env", "export JAVA_HOME=@JAVA_HOME@"),
        (SASL, "java.env", 'export CLIENT_JVMFLAGS="-Xmx1g -Dzookeeper.fips-mode=true"'),
        (
            "",
            "java.env",
            'JVMFLAGS="-Dzookeeper.enforce.auth.enabled=false -Dzookeeper.enforce.auth.schemes=sasl"',
        ),
    ],
)
def test_harmless_options_do_not_stop_the_start(home: Home, lines: str, variable: str, options: str) -> None:
    if variable == "java.env":
        (home.directory / variable).write_text(options)
        options = ""
    config, notes = home.start(lines, options, variable)
    assert config, notes


def test_a_variable_that_the_server_refers_to_is_for_the_server(home: Home) -> None:
    variables = {"MINE": "-Dzookeeper.audit.enable=true"}
    assert home.start_in("", variables).config
    assert "add audit.enable=true" in home.start_in("", {**variables, "JVMFLAGS": "$MINE"}).notes


def test_member_settings_count_for_a_server_that_joins() -> None:
    variables = {"JVMFLAGS": "-Dzookeeper.sslQuorum=true -Dzookeeper.quorum.auth.enableSasl=true"}
    assert read_config(None, {**variables, "KAFKA_OPTS": "-Dzookeeper.clientPortAddress=127.0.0.1"})
    with pytest.raises(ConfigError, match="add sslQuorum=true"):
        read_config(None, variables, joins=True)


SAFE_VARIABLES = {
    "official image": {
        **MEMBERS,
        "ZOO_4LW_COMMANDS_WHITELIST": "srvr,mntr",
        "ZOO_ADMINSERVER_ENABLED": "false",
        "ZOO_CFG_EXTRA": f"{PROMETHEUS} metricsProvider.httpPort=7070",
    },
    "Bitnami's defaults": {
        **MEMBERS,
        "ALLOW_ANONYMOUS_LOGIN": "yes",
        "ZOO_ENABLE_AUTH": "no",
        "ZOO_ENABLE_QUORUM_AUTH": "no",
        "ZOO_SERVER_USERS": "",
        "ZOO_SERVER_PASSWORDS": "",
        "ZOO_CLIENT_PASSWORD": "k8Zr2mQv7xLp",
        "ZOO_TLS_CLIENT_ENABLE": "false",
        "ZOO_TLS_PORT_NUMBER": "3181",
        "ZOO_TLS_CLIENT_AUTH": "need",
        "ZOO_TLS_QUORUM_ENABLE": "false",
        "ZOO_TLS_QUORUM_CLIENT_AUTH": "need",
        "ZOO_FIPS_MODE": "yes",
    },
    "Bitnami with certificates": {"ALLOW_ANONYMOUS_LOGIN": "no", "ZOO_CFG_EXTRA": TLS},
    "Bitnami with one member": {"ZOO_ENABLE_QUORUM_AUTH": "yes", "ZOO_TLS_QUORUM_ENABLE": "true"},
    "Confluent with SASL": {
        "ZOOKEEPER_CLIENT_PORT": "2181",
        "ZOOKEEPER_AUTH_PROVIDER_1": f"{PROVIDERS}.SASLAuthenticationProvider",
        "ZOOKEEPER_REQUIRE_CLIENT_AUTH_SCHEME": "sasl",
        "ZOOKEEPER_JMX_SSL": "true",
        "KAFKA_OPTS": f"-D{SASL} -Dzookeeper.allowSaslFailedClients=false",
    },
    "a secret for another variable": {"ZK_SUPER_PASSWORD": "k8Zr2mQv7xLp"},
    "a secret in another variable": {"ZK_PASSWORD": "k8Zr2mQv7xLp", "PROBE": "--password=k8Zr2mQv7xLp"},
}


@pytest.mark.parametrize("name", SAFE_VARIABLES)
def test_a_safe_container_starts(home: Home, files: Mapping[str, str], name: str) -> None:
    config, error = in_container(home, files, SAFE_VARIABLES[name])
    assert config, error


@pytest.mark.parametrize(
    ("lines", "variable", "options"),
    [
        (KAFKA, "KAFKA_OPTS", ""),
        ("zookeeper.requireClientAuthScheme=sasl", "KAFKA_OPTS", ""),
        ("", "KAFKA_OPTS", "-Dzookeeper.requireClientAuthScheme=sasl"),
        ("", "SERVER_JVMFLAGS", "-DrequireClientAuthScheme=sasl"),
        ("", "JAVA_TOOL_OPTIONS", "-Dzookeeper.requireClientAuthScheme=sasl"),
    ],
)
def test_require_client_auth_scheme_warns_unless_authentication_is_enforced(
    home: Home, lines: str, variable: str, options: str
) -> None:
    config, notes = home.start(f"{SASL} {lines}", options, variable)
    assert config, notes
    assert config.sasl
    assert not config.enforced_schemes
    (warning,) = [note for note in notes.splitlines() if WARNING in note]
    config, notes = home.start(f"{SASL} {lines} {advised(warning)}", options, variable)
    assert config, notes
    assert demands_sasl(config)
    assert WARNING not in notes + home.start(f"{TLS} {lines}", options, variable).notes


@pytest.mark.parametrize(
    ("lines", "option", "allowed"),
    [
        (["stat,dump", "ruok,mntr,isro"], "", "ruok,mntr,isro"),
        (["ruok", "ruok,mntr"], "", "ruok,mntr"),
        (["ruok,mntr,isro"], "dump", "ruok,mntr,isro"),
        (["ruok,dump"], "ruok", "ruok"),
        (["*"], "ruok", "ruok"),
    ],
)
def test_the_last_whitelist_counts_unless_an_option_allows_only_some_of_its_words(
    home: Home, lines: list[str], option: str, allowed: str
) -> None:
    text = " ".join(f"{WHITELIST}={words}" for words in lines)
    config, notes = home.start(text, option and f"-Dzookeeper.{WHITELIST}={option}")
    assert config, notes
    assert config.four_letter_whitelist == {"srvr", *allowed.split(",")}
    assert "takes precedence" in notes


@pytest.mark.parametrize("line", ["reconfigEnabled=off", "zookeeper.reconfigEnabled=false"])
def test_the_value_that_takes_precedence_holds(home: Home, line: str) -> None:
    config, notes = home.start(f"reconfigEnabled=true {line}")
    assert config, notes
    assert not config.reconfig_enabled


# -- advice ---------------------------------------------------------------------------------------------

FILES = {"keyStore": "CERT", "trustStore": "CA", "login.config": "JAAS", "memberSecretFile": "SECRET"}


def advised(message: str) -> str:
    """Return the lines that a message advises, with a suitable file in place of each FILE."""
    lines = []
    for key, value in re.findall(
        r"([\w.-]+)=([^\s,]*(?:,\w+)*)", re.split(r"; |requires ", message, maxsplit=1)[1]
    ):
        file = next((word for part, word in FILES.items() if part in key), "")
        lines.append(f"{key}={file or value}")
    return " ".join(lines)


OPEN_SERVER = f"{TWO} {OPEN_ADMIN} {PROMETHEUS} clientPortAddress=10.0.0.7"
OPTIONAL_TLS = "secureClientPort=2281 ssl.keyStore.location=CERT ssl.clientAuth=want clientPort=2181"


@pytest.mark.sampled
@pytest.mark.parametrize("key", CASES)
@pytest.mark.parametrize(
    "server",
    [
        pytest.param(OPEN_SERVER, id="open"),
        pytest.param(f"{SASL} {MEMBERS_TLS} {OPTIONAL_TLS}", id="partly secured", marks=pytest.mark.nightly),
    ],
)
def test_a_server_starts_with_the_lines_that_an_error_advises(home: Home, server: str, key: str) -> None:
    strict = CASES[key].strict
    for line, options in (f"{misspelt(key)}={strict}", ""), ("", f"-Dzookeeper.{key}={strict}"):
        config, error = home.start(f"{server} {line}", options, "JAVA_TOOL_OPTIONS")
        if config:
            continue
        if "; did you mean " in error:
            assert error.endswith(f"did you mean {key}?")
            assert key not in REFUSED
        elif error.endswith("so remove the setting"):
            assert key in REFUSED
        else:
            config, notes = home.start(f"{server} {line} {advised(error)}", options, "JAVA_TOOL_OPTIONS")
            assert config, f"{error}\n{notes}"


@pytest.mark.sampled
@pytest.mark.parametrize("key", CASES)
def test_a_server_starts_with_the_lines_that_a_key_depends_on(home: Home, key: str) -> None:
    """There may be two errors in a row, and one about the member ports, but each must be a step towards a
    server that starts."""
    lines = f"{TWO} {OPEN_ADMIN} {PROMETHEUS} {key}={CASES[key].strict}"
    errors: list[str] = []
    while (start := home.start(lines)).config is None and not start.notes.endswith("so remove the setting"):
        assert start.notes not in errors
        assert len(errors) < 2 or "members need not" in start.notes, errors
        errors.append(start.notes)
        lines += f" {advised(start.notes)}"
    assert start.config or key in REFUSED


@pytest.mark.sampled
@pytest.mark.parametrize(("name", "value"), {**FOREIGN_VARIABLES, **UNKNOWN_VARIABLES}.items())
def test_a_container_starts_with_the_lines_that_an_error_advises(
    home: Home, files: Mapping[str, str], name: str, value: str
) -> None:
    error = in_container(home, files, {name: value, **MEMBERS}).notes
    assert error.endswith(" to ZOO_CFG_EXTRA")
    config, notes = in_container(home, files, {name: value, **MEMBERS, "ZOO_CFG_EXTRA": advised(error)})
    assert config, f"{error}\n{notes}"
