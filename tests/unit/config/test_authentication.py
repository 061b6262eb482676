"""The zoo.cfg keys for client authentication, with JAAS files and certificates."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from coord import ACL, Id, Perms, connect
from coord.config import Config
from coord.config.java_options import java_options
from coord.config.loading import load_config
from coord.errors import ConfigError, InvalidACL
from coord.server.server import Server
from tests.support.certificates import Authority

USERS = 'Server { DigestLoginModule required user_ann="secret"; };'
X509 = "enforce.auth.enabled=true\nenforce.auth.schemes=x509\n"


def load(directory: Path, text: str, notes: list[str], jaas: str = "", java_options: str = "") -> Config:
    """`JAAS` in `text` stands for the path of a file with the text `jaas`."""
    (directory / "jaas").write_text(jaas)
    (directory / "zoo.cfg").write_text(
        f"dataDir={directory}\n" + text.replace("JAAS", str(directory / "jaas"))
    )
    environment = {"SERVER_JVMFLAGS": java_options.replace("JAAS", str(directory / "jaas"))}
    return load_config(directory / "zoo.cfg", notes.append, environment)


def test_a_client_must_be_able_to_authenticate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    tls = f"secureClientPort=0\nssl.keyStore.location={authority.issue('localhost')}\n"
    trust = f"ssl.trustStore.location={authority.file}\n"
    with pytest.raises(ConfigError, match="which requires a TLS port"):
        load(tmp_path, X509, [])
    for lines in trust + "ssl.clientAuth=none\n", "ssl.clientAuth=want\n":
        with pytest.raises(ConfigError, match=r"which requires ssl\.clientAuth=need"):
            load(tmp_path, X509 + tls + lines, [])
        assert load(tmp_path, tls + lines, []).enabled_schemes == frozenset()
    assert load(tmp_path, X509 + tls + trust, []).enabled_schemes == {"x509"}


@pytest.mark.parametrize(
    ("jaas", "more", "fault"),
    [
        (USERS, "fips-mode=true", "uses DIGEST-MD5, which fips-mode=true does not allow"),
        ("Server { x.Krb5LoginModule required; };", "", "expected principal="),
        ("Server {", "", "expected the class of a login module"),
    ],
)
def test_java_options_for_another_program_stop_nothing(
    tmp_path: Path, jaas: str, more: str, fault: str
) -> None:
    with pytest.raises(ConfigError, match=fault):
        load(tmp_path, f"java.security.auth.login.config=JAAS\n{more}", [], jaas)
    notes: list[str] = []
    options = "-Djava.security.auth.login.config=JAAS " + (more and f"-Dzookeeper.{more}")
    assert load(tmp_path, "", notes, jaas, options).sasl is None
    assert any(fault in note and note.endswith("clients cannot authenticate with SASL") for note in notes)


def test_a_nul_byte_does_not_turn_sasl_off(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="got NUL bytes"):
        load(tmp_path, "", [], f"{USERS}\0", "-Djava.security.auth.login.config=JAAS")


def test_javas_own_options_mean_something_else(tmp_path: Path) -> None:
    jaas = "-Djava.security.auth.login.config=JAAS"
    for option, supers in ("zookeeper.superUser", {"ann"}), ("superUser", set()):
        sasl = load(tmp_path, "", [], USERS, f"{jaas} -D{option}=ann").sasl
        assert sasl
        assert sasl.super_users == supers


def test_a_section_without_users_is_noted(tmp_path: Path) -> None:
    notes: list[str] = []
    load(tmp_path, "java.security.auth.login.config=JAAS", notes, "Server { DigestLoginModule required; };")
    assert notes == [f"{tmp_path}/jaas: section Server has no users, so no client can authenticate with SASL"]


@pytest.mark.parametrize(
    ("option", "warning"),
    [
        ("user_bob=\u201capple\u201d", "jaas:2: curly quotes are treated as part of"),
        ("user_bob=\u2018apple\u2019", "jaas:2: curly quotes are treated as part of"),
        ('\xa0\xa0user_bob="apple"', "jaas:2: a non-breaking space or an invisible character"),
        ('user_bob="\u201capple\xa0pie\u201d" // \u201ca comment\u201d', ""),
    ],
)
def test_characters_pasted_into_a_jaas_file_are_reported(tmp_path: Path, option: str, warning: str) -> None:
    notes: list[str] = []
    jaas = f"Server {{ DigestLoginModule required\n{option}\n; }};"
    assert load(tmp_path, "java.security.auth.login.config=JAAS", notes, jaas).sasl
    found = [note for note in notes if "jaas:" in note and "treated as part" in note]
    assert [warning in note for note in found] == ([True] if warning else [])
    assert "apple" not in "".join(notes)


def test_quotes_around_the_super_users_password_are_reported(tmp_path: Path) -> None:
    notes: list[str] = []
    load(tmp_path, "SASLAuthenticationProvider.superPassword=\u201capple\u201d", notes)
    assert notes[0].endswith("superPassword: quotes are treated as part of the value")
    assert "apple" not in "".join(notes)


def test_a_disabled_digest_provider_cannot_be_enforced(tmp_path: Path) -> None:
    lines = (
        "DigestAuthenticationProvider.enabled=false\nenforce.auth.enabled=true\nenforce.auth.schemes=digest"
    )
    with pytest.raises(ConfigError, match="that provider is disabled"):
        load(tmp_path, lines, [])
    both = load(tmp_path, f"{lines},sasl\njava.security.auth.login.config=JAAS", [], USERS)
    assert both.enforced_schemes == {"sasl"}


async def test_a_digest_acl_is_invalid_if_the_provider_is_disabled(nursery: trio.Nursery) -> None:
    config = Config(client_port=0, client_port_address="127.0.0.1", digest_enabled=False)
    server = await nursery.start(Server(config).run)
    by_address = [ACL(Perms.ALL, Id("ip", "127.0.0.1"))]
    by_digest = [*by_address, ACL(Perms.ALL, Id("digest", "ann:aGFzaA=="))]
    async with connect(f"127.0.0.1:{server.port}") as zk:
        await zk.create("/a", b"\0\0\0\6digest", acl=by_address)  # the data only looks like the scheme
        transaction = zk.transaction()
        transaction.create("/b", acl=by_address)
        transaction.create("/c", acl=by_digest)
        transaction.create("/d", acl=by_digest)
        for request in zk.create("/b", acl=by_digest), zk.set_acl("/a", by_digest), transaction.commit():
            with pytest.raises(InvalidACL):
                await request
        assert set(await zk.children("/")) == {"a", "zookeeper"}


@pytest.mark.parametrize(
    ("name", "value", "rest"),
    [
        ("security.auth_to_local", r"RULE:[1:$1@$0](\w+@A\-B\.TEST)s/@\QA-B.TEST\E//DEFAULT", ""),
        ("security.auth_to_local", r"RULE:[1:$1](a\.b)", "\\\n"),
        ("security.auth_to_local", "RULE:[1:$1]", r"\nDEFAULT"),
        ("security.auth_to_local", "RULE:[1:$1](a", r"\\.b)"),
        ("security.auth_to_local", "DEFAULT", r"\""),
        ("ssl.keyStore.password", "(a", r"\.b\Qc\E)"),
    ],
)
def test_a_backslash_ends_a_java_option_except_within_a_rule(name: str, value: str, rest: str) -> None:
    options = java_options({"SERVER_JVMFLAGS": f"-Dzookeeper.{name}={value}{rest} -Dnext=1"})
    assert [option.value for option in options] == [value, "1"]


@pytest.mark.parametrize(
    ("file", "variables", "warns"),
    [
        ("/opt/krb5.conf", {}, True),
        ("/etc/krb5.conf", {"KRB5_CONFIG": "/opt/krb5.conf"}, True),
        ("/etc/krb5.conf", {}, False),
        ("/opt/zk/../krb5.conf", {"KRB5_CONFIG": "/opt/krb5.conf:/etc/krb5.conf"}, False),
    ],
)
def test_an_ignored_krb5_conf_causes_a_warning(
    tmp_path: Path, file: str, variables: dict[str, str], warns: bool
) -> None:
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}")
    notes: list[str] = []
    environment = {"JVMFLAGS": f"-Djava.security.krb5.conf={file}", **variables}
    load_config(tmp_path / "zoo.cfg", notes.append, environment)
    assert any(f"KRB5_CONFIG={file}" in note for note in notes) == warns
