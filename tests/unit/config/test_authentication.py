"""What zoo.cfg says about authentication, with a JAAS file and certificates."""

from __future__ import annotations

from pathlib import Path

import pytest

from coord.config import Config
from coord.errors import ConfigError
from tests.support.certificates import Authority

USERS = 'Server { DigestLoginModule required user_ann="secret"; };'
X509 = "enforce.auth.enabled=true\nenforce.auth.schemes=x509\n"


def load(folder: Path, text: str, notes: list[str], jaas: str = "", java_options: str = "") -> Config:
    """`JAAS` in `text` stands for the path of a file with the text `jaas`."""
    (folder / "jaas").write_text(jaas)
    (folder / "zoo.cfg").write_text(f"dataDir={folder}\n" + text.replace("JAAS", str(folder / "jaas")))
    environment = {"SERVER_JVMFLAGS": java_options.replace("JAAS", str(folder / "jaas"))}
    return Config.from_file(folder / "zoo.cfg", notes.append, environment)


def test_a_client_must_be_able_to_authenticate(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    tls = f"secureClientPort=0\nssl.keyStore.location={authority.issue('localhost')}\n"
    trust = f"ssl.trustStore.location={authority.file}\n"
    with pytest.raises(ConfigError, match="which requires a TLS port"):
        load(tmp_path, X509, [])
    for lines in trust + "ssl.clientAuth=none\n", "ssl.clientAuth=want\n":
        with pytest.raises(ConfigError, match=r"which requires ssl\.clientAuth=need"):
            load(tmp_path, X509 + tls + lines, [])
        assert load(tmp_path, tls + lines, []).proven_schemes == frozenset()
    assert load(tmp_path, X509 + tls + trust, []).proven_schemes == {"x509"}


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
