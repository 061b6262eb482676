"""What the pickle of a `LazyClient` contains, in all three flavors. No test here opens a connection."""

import copy
import pickle
import socket
import ssl

import pytest
import trio

import coord
import recipes
from coord import ConfigError, TlsSettings, aio, blocking
from coord.client.portable_settings import machine_of
from tests.support.certificates import Authority
from tests.unit.client.home import provide_home_directory

FLAVORS = pytest.mark.parametrize("api", [coord, aio, blocking], ids=lambda api: api.__name__)
SECRET = "swordfish"
NOWHERE = "127.0.0.1:1"


def copy_of(value):
    return pickle.loads(pickle.dumps(value))


@FLAVORS
@pytest.mark.parametrize(
    "options",
    [
        {"auth": [("digest", f"ann:{SECRET}")]},
        {"auth": [("sasl", f"ann:{SECRET}".encode())]},
        {"sasl": ("ann", SECRET)},
        {"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)},
    ],
    ids=["digest", "sasl in auth", "sasl", "context"],
)
def test_a_client_with_a_secret_is_refused_but_can_be_copied(api, options):
    zk = api.LazyClient(NOWHERE, **options)
    for value in (zk, (recipes if api is coord else api).Lock(zk, "/a")):
        with pytest.raises(TypeError, match="whose `__reduce__` returns the name") as caught:
            pickle.dumps(value)
        assert SECRET not in str(caught.value)
    assert copy.deepcopy(zk) is zk
    assert copy.copy(zk).hosts == NOWHERE


@FLAVORS
def test_only_the_names_of_tls_files_are_sent(api, tmp_path):
    authority = Authority(tmp_path)
    files = {"ca": authority.file, "cert": authority.issue("client")}
    assert b"PRIVATE KEY" not in pickle.dumps(api.LazyClient(NOWHERE, tls=TlsSettings.from_files(**files)))
    with pytest.raises(TypeError, match="a password in tls="):
        pickle.dumps(api.LazyClient(NOWHERE, tls=TlsSettings.from_files(**files, password=SECRET)))


@FLAVORS
def test_a_copy_has_the_current_settings_but_no_observer(api):
    class Unpicklable(coord.Observer):
        pass

    zk = api.LazyClient("a.invalid/app", default_acl=iter(coord.READ_ACL), observer=Unpicklable())
    zk.set_hosts("b.invalid")
    received = copy_of(zk)
    assert (received.hosts, received.chroot) == ("b.invalid/app", "/app")
    assert received.default_acl == tuple(coord.READ_ACL)


def test_a_bare_local_server_is_sent_as_its_directory(monkeypatch, tmp_path):
    provide_home_directory(monkeypatch, tmp_path)
    hosts = copy_of(coord.LazyClient("local:#/app")).hosts
    assert hosts.endswith("coord#/app")


@pytest.mark.parametrize(
    "host",
    [
        *("localhost", "LOCALHOST.", "zk.localhost", "localhost.localdomain", "127.0.0.1", "127.8.9.10"),
        *("127.1", "0", "0.0.0.0", "[::1]", "[::]", "[::ffff:127.0.0.1]", "zk.invalid,localhost", "local:"),
    ],
)
def test_an_address_that_depends_on_the_machine_names_it(monkeypatch, tmp_path, host):
    provide_home_directory(monkeypatch, tmp_path)
    assert machine_of(host).startswith(socket.gethostname())


@pytest.mark.parametrize(
    "host", ["zk1,zk2", "192.0.2.1", "[2001:db8::1]", "localhost.invalid", "127.invalid"]
)
def test_any_other_address_works_everywhere(host):
    assert machine_of(host) == ""


@pytest.mark.parametrize("api", [coord, blocking], ids=lambda api: api.__name__)
def test_the_first_call_on_another_machine_fails(api, coord_server, monkeypatch):
    def call(zk):
        return trio.run(zk.exists, "/") if api is coord else zk.exists("/")

    zk = api.LazyClient(coord_server.connect_string)
    with monkeypatch.context() as elsewhere:
        elsewhere.setattr(socket, "gethostname", lambda: "elsewhere")
        foreign = pickle.dumps(zk)
    for received in (pickle.loads(foreign), copy_of(pickle.loads(foreign))):
        with pytest.raises(ConfigError, match=r"pickled on elsewhere.*a proxy on every machine"):
            call(received)
    assert not coord_server.sessions()
    assert call(copy_of(zk))


class Named(coord.LazyClient):
    __slots__ = ("team",)


def test_a_subclass_for_trio_keeps_its_attributes():
    zk = Named(NOWHERE)
    zk.team = "billing"
    zk.lock = recipes.Lock(zk, "/lock")
    for other in (copy_of(zk), copy.copy(zk)):
        assert (type(other), other.team, other.lock.path) == (Named, "billing", "/lock")
