"""Real members and the backup job run with the Helm chart's configuration, on the loopback address."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from base64 import b64decode
from contextlib import ExitStack
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from coord import CREATOR_ACL, TlsSettings
from coord.blocking import connect
from coord.storage import backup_file
from tests.integration.deployment.helm.chart import ALL_FEATURES, container_of, pod_of
from tests.support.certificates import Authority
from tests.support.servers import HOST, Flavour, ServerProcess, free_port
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.nightly


def mount(workload: dict, sources: dict[str, dict[str, str]], root: Path) -> None:
    """Create the pod's volumes below `root`. `sources` has the contents of the secrets and config maps."""
    volumes = {volume["name"]: volume for volume in pod_of(workload)["spec"]["volumes"]}
    for volume_mount in container_of(workload)["volumeMounts"]:
        directory = root / volume_mount["mountPath"].lstrip("/")
        directory.mkdir(parents=True)
        volume = volumes.get(volume_mount["name"], {})
        if source := volume.get("secret") or volume.get("configMap"):
            files = sources[source.get("secretName") or source["name"]]
            for item in source.get("items") or [{"key": key, "path": key} for key in files]:
                (directory / item["path"]).touch(mode=0o600)
                (directory / item["path"]).write_text(files[item["key"]])


def below(root: Path, text: str) -> str:
    return re.sub(r"/(data|members|tls|backups)\b", lambda path: f"{root}{path[0]}", text)


class Pod(ServerProcess):
    """Runs the container's command, with ports of its own in place of the pod's address."""

    def __init__(self, root: Path, number: int, workload: dict, sources: dict) -> None:
        super().__init__(root, flavour=Flavour.COORD, forked=False)
        self.number = number
        self.container = container_of(workload)
        self.admin_port = free_port()
        mount(workload, sources, root)
        file = root / "conf/zoo.cfg"
        text = below(root, file.read_text())
        text = text.replace("Port=2181", f"Port={self.port}").replace("Port=8080", f"Port={self.admin_port}")
        text = text.replace("0.0.0.0", HOST).replace("quorumListenOnAllIPs=true", "")
        port_key = re.search(r"\w*lientPort", text)[0]
        file.write_text(f"{text}{port_key}Address={HOST}\n")

    def _command(self) -> list[str]:
        variables = [f"ZOO_CONF_DIR={self.directory}/conf", f"ZOO_MY_ID={self.number}"]
        return ["env", *variables, sys.executable, "-m", *self.container["command"]]

    def is_ready(self) -> bool:
        assert not self.has_ended, self.tail()
        url = f"http://{HOST}:{self.admin_port}{self.container['readinessProbe']['httpGet']['path']}"
        try:
            build_opener(ProxyHandler({})).open(url, timeout=WAIT_SECONDS).close()
        except OSError as error:
            if hasattr(error, "close"):  # An HTTP error holds the connection.
                error.close()
            return False
        return True


def run_backup(job: dict, sources: dict, root: Path, server: str) -> None:
    mount(job, sources, root)
    environment = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    for variable in container_of(job)["env"]:
        secret = variable.get("valueFrom", {}).get("secretKeyRef")
        value = sources[secret["name"]][secret["key"]] if secret else below(root, variable["value"])
        environment[variable["name"]] = value
    assert environment["COORD_SERVER"] == "shop-coord:2181"
    environment["COORD_SERVER"] = server
    command = [below(root, word) for word in container_of(job)["command"]]
    subprocess.run(command, env=environment, timeout=WAIT_SECONDS, check=True)


@pytest.mark.parametrize(("members", "has_tls"), [(1, False), (1, True), (3, True), (5, False)])
def test_the_members_serve_and_are_backed_up(tools, tmp_path: Path, members: int, has_tls: bool) -> None:
    values = ALL_FEATURES if has_tls else ALL_FEATURES | {"tls": {}}
    objects = tools.render("shop", members=members, **values)
    workload = objects["StatefulSet/shop-coord"]
    zoo_cfg = objects["ConfigMap/shop-coord"]["data"]["zoo.cfg"]
    for ordinal in range(workload["spec"]["replicas"]):
        address = f"shop-coord-{ordinal}.{workload['spec']['serviceName']}:2888:3888"
        line = f"server.{ordinal + 1}={address}"
        assert line in zoo_cfg
        zoo_cfg = zoo_cfg.replace(address, f"{HOST}:{free_port()}:{free_port()}")
    assert zoo_cfg.count("\nserver.") == members
    authority = Authority(tmp_path)
    key_store = authority.issue(HOST)
    secret = b64decode(objects["Secret/shop-coord-members"]["data"]["secret"]).decode()
    sources = {
        "shop-coord": {"zoo.cfg": zoo_cfg},
        "shop-coord-members": {"secret": secret},
        "certificates": {"tls-combined.pem": key_store.read_text(), "ca.crt": authority.file.read_text()},
        "credentials": {"auth": "digest:super:secret"},
    }
    pods = [Pod(tmp_path / f"pod{n}", n, workload, sources) for n in range(1, members + 1)]
    tls = TlsSettings.from_files(ca=authority.file, cert=key_store) if has_tls else None
    with ExitStack() as stack:
        for pod in pods:
            pod.spawn()
            stack.callback(pod.kill)
        for pod in pods:
            wait_until(pod.is_ready, pod.tail, interval=0.1)
        with connect(pods[0].hosts, tls=tls, auth=[("digest", "owner:password")]) as zk:
            zk.create("/private", b"data", acl=CREATOR_ACL)
        with connect(pods[-1].hosts, tls=tls, auth=[("digest", "super:secret")]) as zk:
            zk.sync("/")
            assert zk.get("/private")[0] == b"data"
        run_backup(objects["CronJob/shop-coord-backup"], sources, tmp_path / "job", pods[-1].hosts)
    (backup,) = (tmp_path / "job/backups").iterdir()
    assert backup_file.is_backup(backup)
