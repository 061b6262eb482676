"""Tests the commands, health check and variables of the container image and the compose file, without
Docker."""

from __future__ import annotations

import json
import logging
import os
import re
import subprocess
import sys
import venv
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
import yaml
from hatchling.builders.wheel import WheelBuilder

from coord.config.ignored_settings import GENERATED_HEADER as HEADER
from coord.config.loading import load_config
from coord.errors import ConfigError
from coord.operating.commands.container import share_with_group, write_configuration
from coord.operating.hooks import server_with_hooks
from coord.security.tls_settings import ClientAuth
from tests.support.certificates import Authority
from tests.support.servers import Implementation, ServerProcess, free_port

CONTRIB = Path(__file__).parents[3] / "contrib"
CONTAINERFILE = CONTRIB / "container" / "Containerfile"
COMPOSE = yaml.safe_load((CONTRIB / "compose" / "compose.yaml").read_text())["services"]
SERVERS = "server.1=zoo1:2888:3888;2181 server.2=zoo2:2888:3888;2181 server.3=zoo3:2888:3888;2181"


def instructions(name: str) -> list[str]:
    lines = re.sub(r"\\\n\s*", "", CONTAINERFILE.read_text()).splitlines()
    return [line.removeprefix(name) for line in lines if line.startswith(f"{name} ")]


def command(name: str) -> list[str]:
    """The words of a command that the Containerfile gives in the form of a JSON list."""
    (found,) = instructions(name)
    return list(json.loads(found[found.index("[") :]))


@pytest.fixture
def directories(tmp_path: Path) -> dict[str, str]:
    return {"ZOO_CONF_DIR": str(tmp_path / "conf"), "ZOO_DATA_DIR": str(tmp_path / "data")}


class Container(ServerProcess):
    def _command(self) -> list[str]:
        program, *arguments = command("CMD")
        return [sys.executable, "-m", program, *arguments]


def is_healthy() -> bool:
    program, *arguments = command("HEALTHCHECK")
    assert program == "python"
    return subprocess.run([sys.executable, *arguments], check=False, capture_output=True).returncode == 0


@pytest.mark.slow
def test_the_image_starts_is_healthy_and_stops(
    tmp_path: Path, directories: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    container = Container(tmp_path, implementation=Implementation.COORD)
    ports = f"{free_port()}:{free_port()};{container.port}"
    more = {"ZOO_SERVERS": f"server.1=127.0.0.1:{ports}", "ZOO_ADMINSERVER_ENABLED": "false"}
    for name, value in {**directories, **more}.items():
        monkeypatch.setenv(name, value)
    assert not is_healthy()
    with container:
        assert is_healthy()
        check = [
            word.replace("/2181", f"/{container.port}") for word in COMPOSE["zk1"]["healthcheck"]["test"]
        ]
        subprocess.run(check[1:], check=True)
        assert container.stop() == 0
    assert not is_healthy()
    # The next container may run as another user of the same group. Only `newest` is private: it names an
    # interpreter to run, and a server writes it if it has run for long enough.
    for path in (tmp_path / "data" / "coord").rglob("*"):
        assert path.stat().st_mode & 0o067 == (0 if path.name == "newest" else 0o060), path


@pytest.mark.slow
@pytest.mark.parametrize("client_auth", ClientAuth)
async def test_a_server_that_speaks_only_tls_is_healthy(
    tmp_path: Path, directories: dict[str, str], monkeypatch: pytest.MonkeyPatch, client_auth: ClientAuth
) -> None:
    authority = Authority(tmp_path)
    file = tmp_path / "conf" / "zoo.cfg"
    file.parent.mkdir()
    port = free_port()
    file.write_text(
        f"dataDir={tmp_path}/data\nsecureClientPort={port}\nssl.clientAuth={client_auth.value}\n"
        f"ssl.keyStore.location={authority.issue()}\nssl.trustStore.location={authority.file}\n"
    )
    monkeypatch.setenv("ZOO_CONF_DIR", directories["ZOO_CONF_DIR"])
    async with trio.open_nursery() as nursery:
        await nursery.start(server_with_hooks(load_config(file)).run)
        assert await trio.to_thread.run_sync(is_healthy)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("before", "after"), [(0o022, 0o007), (0o027, 0o007), (0o077, 0o077)])
def test_new_files_are_for_the_group_unless_it_has_no_rights(before: int, after: int) -> None:
    own = os.umask(before)
    try:
        share_with_group()
    finally:
        assert os.umask(own) == after


def test_where_only_the_data_can_be_written(directories: dict[str, str]) -> None:
    """This simulates a read-only root file system: not even root can create a directory in /proc."""
    environment = {**directories, "ZOO_CONF_DIR": "/proc/conf", "ZOO_TICK_TIME": "3000"}
    for _ in range(2):
        file = write_configuration(environment, "host")
        assert file == Path(directories["ZOO_DATA_DIR"]) / "conf" / "zoo.cfg"
        assert load_config(file).tick_time_ms == 3000


def test_a_myid_that_a_power_failure_has_emptied_is_rewritten(
    tmp_path: Path, directories: dict[str, str]
) -> None:
    environment = {**directories, "ZOO_SERVERS": SERVERS, "ZOO_MY_ID": "2"}
    write_configuration(environment, "host")
    my_id = tmp_path / "data" / "myid"
    my_id.write_text("")
    write_configuration(environment, "host")
    assert my_id.read_text() == "2\n"


def test_an_empty_file_of_the_user_is_not_replaced_by_defaults(
    tmp_path: Path, directories: dict[str, str]
) -> None:
    file = tmp_path / "conf" / "zoo.cfg"
    file.parent.mkdir()
    file.touch()
    with pytest.raises(ConfigError, match="dataDir is missing"):
        load_config(write_configuration(directories, "host"))
    assert not file.read_bytes()


@pytest.mark.parametrize(
    "change",
    [
        lambda text: f"{text}clientPortAddress=127.0.0.1\n",
        lambda text: text.replace(HEADER, f"{HEADER}clientPortAddress=127.0.0.1\n"),
        lambda text: text.replace("tickTime=2000", "tickTime=3000"),
    ],
)
def test_changes_by_hand_are_not_undone(directories: dict[str, str], change: Callable[[str], str]) -> None:
    file = write_configuration(directories, "host")
    written = file.read_text()
    assert write_configuration({**directories, "ZOO_TICK_TIME": "4000"}, "host").read_text() != written
    write_configuration(directories, "host")
    file.write_text(change(written))
    with pytest.raises(
        ConfigError, match="delete its first line to keep them, or delete the file to discard"
    ):
        write_configuration(directories, "host")
    assert file.read_text() == change(written)
    file.write_text(change(written).removeprefix(HEADER))
    assert write_configuration(directories, "host").read_text() == change(written).removeprefix(HEADER)
    file.unlink()
    assert write_configuration(directories, "host").read_text() == written


def test_a_file_of_an_earlier_version_is_written_again(directories: dict[str, str]) -> None:
    file = write_configuration(directories, "host")
    written = file.read_text()
    file.write_text(f"{HEADER}tickTime=2000\n")
    assert write_configuration(directories, "host").read_text() == written


@pytest.mark.nightly
def test_the_image_installs_all_that_its_command_needs(tmp_path: Path) -> None:
    """This uses a virtual environment in place of a container, and downloads packages."""
    list(WheelBuilder(str(CONTRIB.parent)).build(directory=str(tmp_path), versions=["standard"]))
    (tmp_path / "coord-0.6.0-py3-none-any.whl").write_text("An earlier build has left this file behind.")
    venv.create(tmp_path / "image", with_pip=True)
    path = f"{tmp_path / 'image' / 'bin'}:/usr/bin:/bin"
    (install,) = [line for line in instructions("RUN") if "pip install" in line]
    use = "python -c 'import coord.operating.admin.app, coord.cli.main'"
    for line in (install.replace("/tmp", str(tmp_path)), use):
        subprocess.run(["sh", "-ec", line], env={"PATH": path}, cwd=tmp_path, check=True)


def test_a_compose_file_for_zookeepers_image_configures_coord(directories: dict[str, str]) -> None:
    file = write_configuration({**directories, "ZOO_MY_ID": "2", "ZOO_SERVERS": SERVERS}, "3f2a9c")
    assert file.stat().st_mode & 0o007 == 0, "ZOO_CFG_EXTRA may have passwords"
    config = load_config(file)
    assert (config.my_id, config.client_port, config.tick_time_ms) == (2, 2181, 2000)
    assert [member.host for member in config.members.values()] == ["zoo1", "zoo2", "zoo3"]
    more = {"ZOO_TICK_TIME": "3000", "ZOO_CFG_EXTRA": "snapCount=5000 readonlymode.enabled=true"}
    config = load_config(write_configuration({**directories, **more}, "3f2a9c"))
    assert (config.tick_time_ms, config.snap_count, config.read_only_mode_enabled) == (3000, 5000, True)
    assert not config.members


def test_the_compose_file_is_one_ensemble(tmp_path: Path) -> None:
    for number, (name, service) in enumerate(COMPOSE.items(), start=1):
        directories = {"ZOO_CONF_DIR": str(tmp_path / name), "ZOO_DATA_DIR": str(tmp_path / name)}
        environment = {name: str(value) for name, value in service["environment"].items()}
        (secret,) = service["secrets"]
        (tmp_path / secret).unlink(missing_ok=True)
        (tmp_path / secret).write_text("the secret of the members")
        (tmp_path / secret).chmod(0o444)  # This is Compose's default.
        environment["ZOO_CFG_EXTRA"] = environment["ZOO_CFG_EXTRA"].replace("/run/secrets", str(tmp_path))
        config = load_config(write_configuration({**environment, **directories}, "3f2a9c"))
        assert config.member_secret == b"the secret of the members"
        assert config.reconfig_enabled
        assert config.my_id == number
        assert [member.host for member in config.members.values()] == list(COMPOSE)
        assert config.client_port == 2181
        # Otherwise /zookeeper/config sends clients on the host to names that only containers resolve.
        assert {member.client_address for member in config.membership.members.values()} == {None}


def test_the_compose_secret_has_the_default_owner_and_mode() -> None:
    """Docker Engine 27 fails on `uid` and `gid`. Without them, the file belongs to root."""
    for service in COMPOSE.values():
        assert service["secrets"] == ["members"]


def test_a_pod_has_its_number_from_its_name(directories: dict[str, str]) -> None:
    environment = {**directories, "ZOO_SERVERS": SERVERS}
    assert load_config(write_configuration(environment, "zk-2.zk.default.svc")).my_id == 3
    assert (
        load_config(write_configuration(environment, "zk-0")).my_id == 3
    )  # The myid on the volume takes precedence.


def test_a_volume_with_another_number_is_named(
    directories: dict[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    """This happens with a Helm chart that numbers its pods differently."""
    environment = {**directories, "ZOO_SERVERS": SERVERS}
    write_configuration({**environment, "ZOO_MY_ID": "1"}, "host")
    assert caplog.messages == []
    assert load_config(write_configuration({**environment, "ZOO_MY_ID": "2"}, "host")).my_id == 1
    assert [message.partition(";")[0] for message in caplog.messages] == [
        f"ZOO_MY_ID is 2, but {directories['ZOO_DATA_DIR']}/myid contains 1 and takes precedence"
    ]


@pytest.mark.parametrize(
    ("variables", "port", "messages"),
    [
        ({"ZOO_PORT": "12181"}, 12181, []),
        ({"ZOO_PORT": "12181", "ZOO_CFG_EXTRA": "clientPort=12182"}, 12182, []),
        ({"ZOO_PORT": "tcp://10.0.0.1:12181"}, 2181, []),  # Kubernetes sets these for a Service.
        (
            {"ZOO_PORT": "12181", "ZOO_SERVERS": "server.1=zoo1:2888:3888;2182"},
            2182,
            ["ZOO_PORT has no effect; ZOO_SERVERS sets the client ports"],
        ),
        ({"ZOO_PORT_NUMBER": "12181"}, 2181, ["ZOO_PORT_NUMBER has no effect; use ZOO_PORT instead"]),
    ],
)
def test_the_clients_port(
    directories: dict[str, str],
    variables: dict[str, str],
    port: int,
    messages: list[str],
    caplog: pytest.LogCaptureFixture,
) -> None:
    assert load_config(write_configuration({**directories, **variables}, "host")).client_port == port
    assert caplog.messages == messages


def test_a_file_of_the_user_stays_as_it_is(directories: dict[str, str]) -> None:
    file = write_configuration(directories, "zk-1")
    text = file.read_text().removeprefix(HEADER) + SERVERS.replace(" ", "\n")
    file.write_text(text)
    write_configuration({**directories, "ZOO_TICK_TIME": "3000"}, "zk-1")
    assert file.read_text() == text
    assert load_config(file).my_id == 2


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"ZOO_PORT": "2181a"}, "ZOO_PORT: expected a port"),
        ({"ZOO_TICK_TIME": "2s"}, "ZOO_TICK_TIME: expected milliseconds"),
        ({"ZOO_SERVERS": "zoo1:2888:3888"}, "ZOO_SERVERS: expected entries like server.1="),
        ({"ZOO_SERVERS": "server.1=zoo1"}, "ZOO_SERVERS: server.1: expected "),
        ({"ZOO_CFG_EXTRA": "dataLogDri=5"}, "ZOO_CFG_EXTRA: dataLogDri: unknown key"),
        ({"ZOO_SERVERS": SERVERS}, "ZOO_MY_ID is missing: set it to this server's id, one of 1, 2, 3"),
        ({"ZOO_SERVERS": SERVERS, "ZOO_MY_ID": "4"}, "ZOO_MY_ID is '4': expected "),
        ({"ZOO_SERVERS": SERVERS, "ZOO_MY_ID": "one"}, "ZOO_MY_ID is 'one': expected "),
        ({"ZOO_DATA_DIR": "/dev/null", "ZOO_SERVERS": "server.1=a:1:2"}, "/dev/null/myid: cannot be written"),
    ],
)
def test_errors_name_the_variable(
    directories: dict[str, str], variables: dict[str, str], message: str
) -> None:
    with pytest.raises(ConfigError, match=re.escape(message)):
        write_configuration({**directories, **variables}, "zoo")


def test_a_pod_that_is_not_listed_is_named(directories: dict[str, str]) -> None:
    with pytest.raises(ConfigError, match=r"the host name 'zk-3' implies id 4: expected .* 1, 2, 3"):
        write_configuration({**directories, "ZOO_SERVERS": SERVERS}, "zk-3")


def test_a_variable_without_effect_is_logged(
    directories: dict[str, str], caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.WARNING):
        write_configuration(
            {**directories, "ZOO_TICKTIME": "1", "ZOO_SECURE_CLIENT_PORT": "tcp://10.0.0.1:2181"}, "a"
        )
    assert caplog.messages == ["ZOO_TICKTIME has no effect; did you mean ZOO_TICK_TIME?"]
