"""Two teams share a server that is secured as the guide to security says, and one of them uses every tool.

Each command and each view of the console gives the right result, or names the missing permission. The word
`SECRET` is in all data of the other team, and in the names of some of its znodes.
"""

import json
import re
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext
from threading import Event

import pytest

from coord import ACL, OPEN_ACL, Id, Perms, blocking
from coord.__main__ import PROGRAMS, main
from coord.cli.command_line import cli
from coord.config import Config
from coord.console.app import open_console
from coord.security.sasl_settings import SaslSettings
from tests.support.threaded_server import ThreadedServer
from tests.support.waiting import WAIT_SECONDS
from tests.unit.console.http_client import browser

pytestmark = pytest.mark.slow

SECRET = "classified"
LABELS = {"billing": "ours", "rivals": SECRET}
DENIED = "permission|super ?user"
NOT_SHOWN = r'no_auth|"hidden": ?\{'

TEAM_COMMANDS = {
    "create {team}/data/new": "/billing/data/new",
    "get {team}/data": "ours",
    "set -s {team}/data x": "dataVersion = 1",
    "ls {team}/data": "ours",
    "ls -R {team}": "/billing/data/ours",
    "stat {team}/data": "numChildren = 2",
    "delete {team}/data/leaf": "",
    "deleteall {team}/data": "",
    "getAcl {team}/data": "billing",
    "setAcl {team}/data sasl:billing:cdrwa": "",
    "setAcl -R {team}/data sasl:billing:cdrwa": "",
    "getAllChildrenNumber {team}/data": "2",
    "multi 'create {team}/data/new; delete {team}/data/leaf'": "/billing/data/new",
    "tree {team}": "ours",
    "export {team}/data": "ours",
    "import export.json {team}/copy": "3",
    "import --dry-run export.json {team}/copy": "3",
    "import --on-conflict replace export.json {team}/data": "3",
    "lock {team}/free -- true": "",
    "elect {team}/free -- true": "",
    "once --every 1h {team}/jobs/new -- true": "",
    "jobs {team}/jobs": "ours",
    "queue {team}/queue": "1 waiting",
    "locks {team}/lock": "ours",
    "status {team}": "held by ours",
    "unlock --force {team}/lock": "ours",
    "leader {team}/lock": "ours",
    "shell -c 'get {team}/data'": "ours",
    "bench --server {server}{team} --op set --requests 2 --clients 2 --warm-up 0": "set: 2 replies",
    "topics --server {server}{team}/kafka list": "ours",
    "topics --server {server}{team}/kafka create new --partitions 1 --replication-factor 1": "new",
}
"""Commands for a team's znode, and a text that they print for the user's own team."""

OTHER_COMMANDS = {
    "ls /": (0, "billing, rivals"),
    "ls -R /": (4, DENIED),
    "tree /": (4, DENIED),
    "export /": (4, DENIED),
    "locks /": (1, "(?s)/billing/lock.*ACLs hide any locks at or below /rivals"),
    "status": (0, "(?s)/billing/lock.*hidden +unknown +/rivals"),
    "brokers --server {server}/billing/kafka": (1, "(?s)ours:9092.*no controller"),
    "brokers --server {server}/rivals/kafka": (4, DENIED),
    "watch --count 1 /billing/data": (0, r"\A\S+ +watching.*\n.*changed +/billing/data.*\n\Z"),
    "watch --count 1 /rivals": (0, "(?s)/rivals/open.*READ permission on /rivals"),
    "sync /billing": (0, ""),
    "getEphemerals /": (0, r"\[\]"),
    "setquota -n 5 /billing": (4, DENIED),
    "listquota /billing": (0, "1000"),
    "delquota /billing": (4, DENIED),
    "whoami": (0, "sasl: billing"),
    "addauth digest ann:secret": (4, "digest"),
    "top --once": (0, "standalone"),
    "members": (0, "standalone"),
    "yield": (1, "leader of an ensemble"),
    "config": (1, "a standalone server has none"),
    "reconfig --remove 2": (1, "reconfig"),
    "backup backup": (4, DENIED),
    "raise-tokens --above 1": (4, DENIED),
    "version": (0, "127.0.0.1"),
    "completion bash": (0, "complete"),
}
"""The exit status of each command, and a pattern in its output."""

TEAM_VIEWS = [
    "children?path={team}/data",
    "table?path={team}/data&order=name",
    "export?path={team}/data",
    "search?below={team}&text=s&data=1",
    "locks?below={team}",
    "lock?path={team}/lock",
    "timetables?below={team}",
    "timetable?path={team}/jobs",
    "runs?path={team}/jobs/report",
    "status?below={team}",
    "cluster?chroot={team}/kafka",
]
SEARCHES = {
    "search?text=s&data=1": "/billing/data/ours",
    "locks": "/billing/lock",
    "timetables": "/billing/jobs",
    "clusters": "/billing/kafka",
    "status": "/billing/queue",
}
OTHER_VIEWS = {
    "console": '"user":"billing"',
    "members": "samples",
    "watches": '"paths":[],"total":0,"untold":["127.0.0.1',
    "znode?path=/billing/data": b64encode(b"ours").decode(),
    "znode?path=/rivals/data": '"data":null,"stat":null,"acl":null',
    "connections": '"untold":["127.0.0.1',
    "versions?path=/rivals/data": "archive",
}


def options_of(user):
    return ["--timeout", str(WAIT_SECONDS), "--auth", f"sasl:{user}:password", "--acl", f"sasl:{user}:cdrwa"]


def acl_of(user):
    return [ACL(Perms.ALL, Id("sasl", user))]


def connect(server, user):
    return blocking.connect(server, timeout=40, sasl=(user, "password"), default_acl=acl_of(user))


@contextmanager
def working_team(server, team):
    label = LABELS[team]
    for name in (label, "report"):
        job = ["once", "--every", "1h", f"/{team}/jobs/{name}", "--", "true"]
        assert main(["--server", server, *options_of(team), *job]) == 0
    with connect(server, team) as zk:
        for name in ("data", "data/leaf", f"data/{label}"):
            zk.create(f"/{team}/{name}", label.encode())
        blocking.Queue(zk, f"/{team}/queue").put(label.encode())
        lock = blocking.Lock(zk, f"/{team}/lock", label.encode())
        registry = blocking.BrokerRegistry(zk, f"/{team}/kafka")
        broker = blocking.BrokerInfo(1, [("PLAINTEXT", label, 9092)])
        with lock.acquire(on_loss="move_on"), registry.register(broker):
            blocking.Topics(zk, f"/{team}/kafka").create(label, partitions=1, replication=1)
            yield


@pytest.fixture
def server(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    sasl = SaslSettings(
        users=dict.fromkeys(["admin", *LABELS], "password"), required=True, super_users=frozenset({"admin"})
    )
    with ExitStack() as stack:
        secured = ThreadedServer(
            tmp_path / "server",
            sasl=sasl,
            enforced_schemes=frozenset({"sasl"}),
            digest_enabled=False,
            four_letter_whitelist=Config().four_letter_whitelist,
        )
        address = stack.enter_context(secured).address
        admin = ["--server", address, *options_of("admin")]
        assert main([*admin, "setAcl", "-R", "/", "world:anyone:r"]) == 0
        for team in LABELS:
            assert main([*admin, "create", f"/{team}", "", f"sasl:{team}:cdrwa"]) == 0
            stack.enter_context(working_team(address, team))
        assert (
            main([*admin, "--acl", "world:anyone:r,sasl:admin:cdrwa", "setquota", "-n", "1000", "/billing"])
            == 0
        )
        assert main([*admin, "export", "-o", "export.json", "/billing/data"]) == 0
        capsys.readouterr()
        yield address


@contextmanager
def changing_data(server):
    stopped = Event()

    def change():
        with connect(server, "admin") as zk:
            zk.create("/rivals/open", acl=OPEN_ACL)
            while not stopped.wait(0.01):
                zk.set("/rivals/open", b"")
                for team, label in LABELS.items():
                    zk.set(f"/{team}/data", label.encode())

    with ThreadPoolExecutor() as pool:
        changes = pool.submit(change)
        try:
            yield
        finally:
            stopped.set()
        changes.result()


@pytest.fixture
def as_billing(run, server):
    def run_as_billing(line, team=""):
        with changing_data(server) if line.startswith("watch") else nullcontext():
            ran = run(" ".join([*options_of("billing"), line.format(team=team, server=server)]))
        assert SECRET not in ran.out + ran.err
        return ran.code, ran.out + ran.err

    return run_as_billing


def test_every_command_has_an_example():
    names = {line.split()[0] for line in [*TEAM_COMMANDS, *OTHER_COMMANDS]}
    assert names | {"console"} == cli.all_commands().keys() - PROGRAMS


@pytest.mark.parametrize("line", TEAM_COMMANDS)
def test_a_command_works_only_for_the_own_team(as_billing, line):
    status, output = as_billing(line, "/billing")
    assert status == 0, output
    assert TEAM_COMMANDS[line] in output
    status, output = as_billing(line, "/rivals")
    assert status != 0
    assert re.search(DENIED, output)


@pytest.mark.parametrize("line", OTHER_COMMANDS)
def test_a_command_for_the_whole_server_works_or_names_the_permission(as_billing, line):
    expected_status, pattern = OTHER_COMMANDS[line]
    status, output = as_billing(line)
    assert status == expected_status, output
    assert re.search(pattern, output)


async def test_each_view_shows_the_own_team_and_names_what_it_cannot_read(server):
    async with open_console(server) as app, browser(app) as page:

        async def view(url):
            text = (await page.get(f"api/{url}")).text
            assert SECRET not in text
            return text

        login = await page.post(
            "api/login", json={"user": "billing", "password": "password", "scheme": "sasl"}
        )
        assert login.status_code == 200
        for url in TEAM_VIEWS:
            own = await view(url.format(team="/billing"))
            assert re.search("ours|/billing/jobs|done by", own), url
            assert not re.search(NOT_SHOWN, own), url
            assert re.search(NOT_SHOWN, await view(url.format(team="/rivals"))), url
        for url, path in SEARCHES.items():
            text = await view(url)
            assert path in text, url
            assert json.loads(text.splitlines()[-1])["hidden"]["paths"] == ["/rivals"], url
        for url, expected in OTHER_VIEWS.items():
            assert expected in await view(url), url
        counts = await page.post("api/below", json={"paths": ["/billing/data", "/rivals"]})
        assert counts.json()["below"] is None

    routes = {route.path for route in app.routes if route.path.startswith("/api/") and "GET" in route.methods}
    requested = {f"/api/{url.partition('?')[0]}" for url in [*TEAM_VIEWS, *SEARCHES, *OTHER_VIEWS]}
    assert routes - requested == {"/api/live"}  # It only tells the page when to repeat a request.
