"""The manifests in contrib/kubernetes match Kubernetes' schemas and each other, and coord accepts them."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Any
from urllib.error import HTTPError, URLError
from urllib.request import urlopen

import pytest
import yaml

from coord.config.loading import load_config
from coord.operating.commands.container import write_configuration
from tests.support.servers import Implementation, ServerProcess, free_port
from tests.support.tools import require_module
from tests.support.waiting import WAIT_SECONDS, wait_until

DIRECTORY = Path(__file__).parents[3] / "contrib" / "kubernetes"
MANIFESTS = list(yaml.safe_load_all((DIRECTORY / "coord.yaml").read_text()))


def manifest(kind: str, name: str = "coord") -> Any:
    (found,) = [
        manifest for manifest in MANIFESTS if (manifest["kind"], manifest["metadata"]["name"]) == (kind, name)
    ]
    return found


def container() -> Any:
    (found,) = manifest("StatefulSet")["spec"]["template"]["spec"]["containers"]
    return found


@pytest.mark.nightly
@pytest.mark.parametrize("version", ["1.28", "1.37"])
def test_kubernetes_accepts_them(version: str) -> None:
    kubernetes_validate = require_module("kubernetes_validate")
    for file in DIRECTORY.glob("*.yaml"):
        for manifest in yaml.safe_load_all(file.read_text()):
            kubernetes_validate.validate(manifest, version, strict=True)


def test_the_pods_are_the_members(tmp_path: Path) -> None:
    pods = manifest("StatefulSet")["spec"]
    service = manifest("Service", pods["serviceName"])
    names = [f"coord-{ordinal}" for ordinal in range(pods["replicas"])]
    for number, name in enumerate(names, start=1):
        home = tmp_path / name
        home.mkdir()
        text = manifest("ConfigMap")["data"]["zoo.cfg"].replace("dataDir=/data", f"dataDir={home}")
        text = with_secret(text, tmp_path)
        (home / "zoo.cfg").write_text(text)
        config = load_config(write_configuration({"ZOO_CONF_DIR": str(home)}, name))
        assert config.my_id == number
    assert [line.host for line in config.members.values()] == [f"{name}.coord-members" for name in names]
    # Otherwise /zookeeper/config sends clients in other namespaces to these short names.
    assert {member.client_address for member in config.membership.members.values()} == {None}
    ports = {port["name"]: port["containerPort"] for port in container()["ports"]}
    assert {port["port"] for port in service["spec"]["ports"]} == set(ports.values()) - {ports["admin"]}
    assert {line[1:3] for line in config.members.values()} == {(ports["follower"], ports["election"])}
    assert config.client_port == ports["client"] == manifest("Service")["spec"]["ports"][0]["port"]
    mounted = {mount["mountPath"] for mount in container()["volumeMounts"]}
    assert mounted == {"/data", "/conf", "/members"}


@pytest.mark.parametrize("file", ["coord.yaml", "scalable.yaml", "../../docs/howto/deploy.md"])
def test_the_documented_connection_string_names_each_member(file: str) -> None:
    pods = manifest("StatefulSet")["spec"]
    hosts = [f"coord-{n}.{pods['serviceName']}.NAMESPACE.svc:2181" for n in range(pods["replicas"])]
    assert ",".join(hosts) in (DIRECTORY / file).read_text()


def with_secret(text: str, directory: Path) -> str:
    """Return the zoo.cfg with a file in place of the mounted secret."""
    assert "memberSecretFile=/members/secret" in text
    (directory / "secret").write_text("the secret of the members")
    return text.replace("/members/secret", str(directory / "secret"))


def scalable() -> Any:
    parts = yaml.safe_load_all((DIRECTORY / "scalable.yaml").read_text())
    (found,) = [part["spec"] for part in parts if part["kind"] == "StatefulSet"]
    return found


@pytest.mark.parametrize("file", ["coord.yaml", "scalable.yaml"])
def test_the_limit_of_connections_suits_clients_behind_a_sidecar(file: str) -> None:
    (settings,) = [item for item in yaml.safe_load_all((DIRECTORY / file).read_text()) if "data" in item]
    assert "maxClientCnxns=2000" in settings["data"]["zoo.cfg"].splitlines()


def test_applying_scalable_again_neither_scales_nor_restarts() -> None:
    assert "replicas" not in scalable()
    assert scalable()["updateStrategy"] == {"type": "OnDelete"}


def test_scalable_advertises_names_that_other_namespaces_resolve() -> None:
    (server,) = scalable()["template"]["spec"]["containers"]
    fields = {"metadata.name": "coord-1", "metadata.namespace": "shop"}
    command = " ".join(server["command"])
    for variable in server["env"]:
        value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
        command = command.replace(f"$({variable['name']})", value)
    assert f"--advertise=coord-1.{scalable()['serviceName']}.shop.svc" in command.split()


class Pod(ServerProcess):
    """Runs the container's command."""

    def _command(self) -> list[str]:
        program, *arguments = container()["command"]
        return [sys.executable, "-m", program, *arguments]


@pytest.mark.slow
def test_a_pod_becomes_ready(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    pod, admin = Pod(tmp_path, implementation=Implementation.COORD), free_port()
    text = with_secret(manifest("ConfigMap")["data"]["zoo.cfg"], tmp_path)
    for old, other in {"/data": tmp_path, "=2181": f"={pod.port}", "=8080": f"={admin}"}.items():
        text = text.replace(old, str(other))
    alone = [line for line in text.splitlines() if not line.startswith("server.")]
    (tmp_path / "zoo.cfg").write_text("\n".join(alone))
    monkeypatch.setenv("ZOO_CONF_DIR", str(tmp_path))
    with pod:
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            path = container()[probe]["httpGet"]["path"]
            # The admin port may open later than the client port.
            assert wait_until(partial(answer, f"http://127.0.0.1:{admin}{path}"), pod.tail) == 200
        assert pod.stop() == 0


def answer(url: str) -> int:
    """Return the status, or 0 if the port is closed."""
    try:
        with urlopen(url, timeout=WAIT_SECONDS) as reply:
            return int(reply.status)
    except HTTPError as error:
        with error:  # it holds the connection
            return error.code
    except URLError:
        return 0
