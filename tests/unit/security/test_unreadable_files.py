"""A secret or key that the process may not read is reported with its owner and the remedy."""

import os
import re
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from coord.config.files import read_text
from coord.config.loading import read_secret
from coord.errors import ConfigError
from coord.security.kerberos import describe_denied_keytab
from coord.security.tls_context import ReloadingContext, create_client_context
from coord.security.tls_settings import Store, StoreKind, TlsSettings
from tests.support.certificates import Authority
from tests.unit.storage.other_user import SERVICE

IS_ROOT = sys.platform != "win32" and os.geteuid() == 0
pytestmark = pytest.mark.skipif(not IS_ROOT, reason="only root can act as another user")


@pytest.fixture(scope="module")
def key_and_certificate(tmp_path_factory):
    return Authority(tmp_path_factory.mktemp("certificates")).issue().read_bytes()


@pytest.fixture
def file(key_and_certificate):
    """A private file of root, next to a public copy, in a directory that every user may enter."""
    with TemporaryDirectory() as name:
        directory = Path(name).resolve()
        directory.chmod(0o755)
        for base, mode in ("public", 0o644), ("private", 0o600):
            (directory / base).write_bytes(key_and_certificate)
            (directory / base).chmod(mode)
        yield directory / "private"


def as_service(action, *arguments):
    os.seteuid(SERVICE)
    try:
        return action(*arguments)
    finally:
        os.seteuid(0)


def error_of(read, file):
    with pytest.raises(ConfigError) as caught:
        as_service(read, file)
    return str(caught.value)


def load_key(file, **others):
    return create_client_context(TlsSettings(key_store=Store(file, StoreKind.PEM, **others)))


READERS = {
    "member secret": read_secret,
    "JAAS file": read_text,
    "key store": load_key,
    "key file": lambda file: load_key(file.with_name("public"), key_file=file),
    "password file": lambda file: load_key(file.with_name("public"), password_file=file),
    "trust store": lambda file: create_client_context(TlsSettings(trust_store=Store(file, StoreKind.PEM))),
}


@pytest.mark.parametrize("read", READERS.values(), ids=READERS)
def test_the_advised_command_makes_the_file_readable(file, read):
    message = error_of(read, file)
    assert message.startswith(
        f"{file}: cannot be read: Permission denied; the file belongs to root and has mode 600"
    )
    assert re.search(rf"run `chown \S+ {file}`$", message)
    os.chown(file, SERVICE, -1)
    as_service(read, file)


def test_a_closed_directory_is_named_instead_of_the_file(file):
    file.parent.chmod(0o700)
    message = error_of(read_secret, file)
    assert f"the directory {file.parent} belongs to root and has mode 700" in message
    assert "chown" not in message


def test_a_link_is_followed_to_the_obstacle(file):
    link = file.with_name("link")
    archive = file.with_name("archive")
    archive.mkdir(0o700)
    link.symlink_to(file.rename(archive / "key"))
    assert f"the directory {archive} belongs to root" in error_of(load_key, link)
    archive.chmod(0o755)
    assert f"{archive}/key belongs to root" in error_of(load_key, link)


def test_the_owner_is_told_to_change_the_mode(file):
    os.chown(file, SERVICE, -1)
    file.chmod(0o200)
    assert error_of(read_secret, file).endswith(f"run `chmod u+r {file}`")


def test_a_missing_file_has_no_owner(file):
    assert error_of(read_secret, file.with_name("none")).endswith("cannot be read: No such file or directory")


def test_a_keytab_is_explained_only_if_it_is_denied(file):
    assert "the file belongs to root" in as_service(describe_denied_keytab, f"FILE:{file}")
    assert as_service(describe_denied_keytab, str(file.with_name("public"))) == ""
    assert as_service(describe_denied_keytab, str(file.with_name("none"))) == ""


def test_a_renewed_certificate_is_loaded_once_it_is_readable(file, caplog):
    used = file.with_name("public")
    reloading = ReloadingContext(create_client_context, TlsSettings(key_store=Store(used, StoreKind.PEM)))
    old = reloading.at(0)
    file.replace(used)
    assert as_service(reloading.at, 10) is old
    assert "the file belongs to root and has mode 600" in caplog.text
    os.chown(used, SERVICE, -1)
    assert as_service(reloading.at, 20) is not old
