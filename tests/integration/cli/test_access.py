"""The commands apply `--acl`, pass on their credentials, and need only the rights that the manual names."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
from uuid import uuid4

import pytest

from coord import ACL, CREATOR_ACL, OPEN_ACL, READ_ACL, Id, Perms
from coord.blocking import Lock, connect
from coord.cli.runner import NO_PERMISSION, USAGE
from coord.wire.digest_ids import digest_id
from tests.support.waiting import WAIT_SECONDS

PASSWORD = 'two words, a "quote" and a \\'
ANN = shlex.join(["--auth", f"digest:ann:{PASSWORD}"])
PRIVATE = f"{ANN} --acl auth::cdrwa"
ONLY_ANN = [ACL(Perms.ALL, Id("digest", digest_id("ann", PASSWORD)))]
COORD = shlex.join([sys.executable, "-m", "coord", "--timeout", str(WAIT_SECONDS)])


@pytest.fixture
def zk(server):
    with connect(server, timeout=30, auth=[("digest", f"ann:{PASSWORD}")]) as zk:
        yield zk


@pytest.fixture
def root(zk):
    """A path that does not exist yet."""
    path = f"/access-{uuid4().hex}"
    yield path
    if zk.exists(path):
        zk.delete_recursive(path)


def acls(zk, path):
    found = {path: zk.get_acl(path)[0]}
    for name in zk.children(path):
        found |= acls(zk, f"{path}/{name}")
    return found


def run_process(line, command, script=None):
    words = [*command, "--timeout", str(WAIT_SECONDS), *shlex.split(line)]
    done = subprocess.run(words, input=script, capture_output=True, text=True, timeout=WAIT_SECONDS)
    assert done.returncode == 0, done.stderr


# -- the default ACL ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "line",
    [
        "{private} create -p {root}/a/b",
        "create {private} -p {root}/a/b",
        "{private} multi 'create {root}; create {root}/a'",
        "{private} topics --chroot {root} create orders --replica-assignment 1",
        "topics create orders --replica-assignment 1 --chroot {root} {private}",
    ],
)
def test_new_znodes_get_the_acl_of_the_option(run, zk, root, line):
    if "topics" in line:
        zk.ensure_path(f"{root}/brokers/ids", acl=CREATOR_ACL)
    ran = run(line.format(private=PRIVATE, root=root))
    assert ran.code == 0, ran.err
    found = acls(zk, root)
    assert len(found) > 1
    assert found == dict.fromkeys(found, ONLY_ANN)


def test_the_variable_applies_unless_the_command_names_an_acl(ok, zk, root, monkeypatch):
    monkeypatch.setenv("COORD_ACL", "auth::cdrwa")
    ok(f"{ANN} create {root}")
    ok(f"{ANN} create {root}/explicit '' world:anyone:r")
    ok(f"{ANN} --acl world:anyone:cdrwa create {root}/option")
    assert acls(zk, root) == {root: ONLY_ANN, f"{root}/explicit": [*READ_ACL], f"{root}/option": [*OPEN_ACL]}


def test_without_the_option_new_znodes_are_open(ok, zk, root):
    ok(f"{ANN} create -p {root}/a")
    assert list(acls(zk, root).values()) == [[*OPEN_ACL]] * 2


@pytest.mark.parametrize(
    ("value", "reason"), [("", "COORD_ACL is empty"), ("auth", "expected scheme:id:perms")]
)
def test_an_unusable_acl_is_refused(refused, zk, root, monkeypatch, value, reason):
    monkeypatch.setenv("COORD_ACL", value)
    code, message = refused(f"create {root}")
    assert (code, zk.exists(root)) == (USAGE, None)
    assert reason in message


def test_an_import_keeps_the_acls_of_its_file(ok, zk, root, tmp_path):
    zk.create(f"{root}/old/open", make_parents=True)
    zk.create(f"{root}/old/item", acl=READ_ACL, sequential=True)
    zk.delete(zk.create(f"{root}/old/item", sequential=True))  # the import must advance the counter
    ok(f"export {root}/old -o {tmp_path}/file")
    ok(f"--acl auth::cdrwa import {tmp_path}/file {root}/new")  # this ACL is invalid without credentials
    assert sorted(acls(zk, f"{root}/new").items()) == [
        (path.replace("/old", "/new"), acl) for path, acl in sorted(acls(zk, f"{root}/old").items())
    ]


# -- child commands -------------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("start", ["lock {root}/job", "elect {root}/job", "once {root}/job --every 1h"])
def test_the_child_command_has_the_credentials_and_the_acl(command, zk, root, start):
    run_process(f"{start.format(root=root)} {PRIVATE} {COORD} create {root}/by-the-child", command)
    assert [zk.get_acl(path)[0] for path in (root, f"{root}/by-the-child")] == [ONLY_ANN] * 2


@pytest.mark.slow
def test_a_shell_passes_on_the_acl_and_the_credentials_of_addauth(command, zk, root):
    script = f"""\
        addauth digest {shlex.quote(f"ann:{PASSWORD}")}
        create {root}
        lock {root}/locks/job -- {COORD} create {root}/by-the-child
    """
    run_process("--acl auth::cdrwa shell", command, script)
    assert [zk.get_acl(root + name)[0] for name in ("", "/locks", "/by-the-child")] == [ONLY_ANN] * 3


@pytest.mark.slow
def test_a_command_without_credentials_sets_no_variables(command, root, monkeypatch):
    for name in ("COORD_AUTH", "COORD_ACL"):
        monkeypatch.delitem(os.environ, name, raising=False)
    run_process(f"""lock {root} sh -c 'test -z "${{COORD_AUTH+set}}${{COORD_ACL+set}}"'""", command)


def test_a_malformed_variable_is_refused_without_showing_the_password(refused, monkeypatch):
    monkeypatch.setenv("COORD_AUTH", '"digest:ann:hunter2')
    code, message = refused("ls /")
    assert code == USAGE
    assert "COORD_AUTH" in message
    assert "hunter2" not in message


# -- the rights of an operator --------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("on_path", "on_contenders", "is_enough"),
    [
        (Perms.READ | Perms.DELETE, Perms.READ, True),
        (Perms.READ, Perms.READ, False),
        (Perms.DELETE, Perms.READ, False),
        (Perms.READ | Perms.DELETE, Perms.WRITE, False),
    ],
)
def test_a_forced_unlock_needs_exactly_the_documented_rights(
    run, zk, root, on_path, on_contenders, is_enough
):
    operator = Id("digest", digest_id("operator", "secret"))
    zk.create(root, acl=CREATOR_ACL)
    zk.create(f"{root}/lock", acl=[*CREATOR_ACL, ACL(on_path, operator)])
    lock = Lock(zk, f"{root}/lock", acl=[*CREATOR_ACL, ACL(on_contenders, operator)])
    with lock.acquire(on_loss="move_on") as grant:
        ran = run(f"--auth digest:operator:secret unlock --force {root}/lock")
        outcome = ran.code, zk.exists(grant.path) is None
    assert outcome == ((0, True) if is_enough else (NO_PERMISSION, False))


@pytest.mark.slow
def test_the_list_of_locks_says_what_acls_hide(run, zk, root):
    zk.create(f"{root}/private contenders", make_parents=True)
    zk.create(f"{root}/team", acl=CREATOR_ACL)
    with (
        Lock(zk, f"{root}/open"),
        Lock(zk, f"{root}/private contenders", acl=CREATOR_ACL),
        Lock(zk, f"{root}/team/lock"),
    ):
        anonymous, as_json, owner = (run(f"{start} locks {root}") for start in ("", "--json", ANN))
    assert f"{root}/open" in anonymous.out
    assert f"ACLs hide any locks at or below {root}/private contenders, {root}/team;" in anonymous.err
    assert json.loads(as_json.out)["hidden"] == [f"{root}/private contenders", f"{root}/team"]
    assert (owner.err, owner.out.count("holds ")) == ("", 4)  # "nobody holds" the root itself
