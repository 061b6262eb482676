"""Real members and the backup job run with the Helm chart's configuration, on the loopback address."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from base64 import b64decode
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

from coord import CREATOR_ACL, TlsSettings
from coord.blocking import connect
from coord.storage import backup_file
from tests.integration.deployment.helm.chart import (
    ALL_FEATURES,
    CONTRIB,
    config_map_of,
    container_of,
    pod_of,
    zoo_cfg_of,
)
from tests.support.certificates import Authority
from tests.support.servers import HOST, Implementation, ServerProcess, free_port
from tests.support.waiting import WAIT_SECONDS, wait_until

pytestmark = pytest.mark.nightly

PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"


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
    return re.sub(r"(?<![\w/])/(data|conf|members|tls|backups)\b", lambda path: f"{root}{path[0]}", text)


class Pod(ServerProcess):
    """Runs the container's command, with ports of its own in place of the pod's address."""

    def __init__(self, root: Path, number: int, workload: dict, sources: dict) -> None:
        super().__init__(root, implementation=Implementation.COORD, forked=False)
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


def environment_of(workload: dict, sources: dict, root: Path, pod_name: str = "") -> dict[str, str]:
    environment = {"PATH": PATH, "HOSTNAME": pod_name}
    for variable in container_of(workload).get("env", ()):
        source = variable.get("valueFrom", {})
        if secret := source.get("secretKeyRef"):
            value = sources[secret["name"]][secret["key"]]
        elif source == {"fieldRef": {"fieldPath": "metadata.name"}}:
            value = pod_name
        else:
            value = re.sub(r"\$\((\w+)\)", lambda name: environment[name[1]], variable["value"])
        environment[variable["name"]] = below(root, value)
    return environment


def run(command: list[str], environment: dict[str, str]) -> str:
    return subprocess.check_output(command, env=environment, timeout=WAIT_SECONDS, text=True)


class Release:
    """The pods of a release named "shop". Each has a directory below `root`."""

    def __init__(self, tools, root: Path, values: dict) -> None:
        self.root = root
        self.objects = tools.render("shop", **values)
        self.workload = self.objects["StatefulSet/shop-coord"]
        members = self.workload["spec"]["replicas"]
        zoo_cfg = zoo_cfg_of(self.objects, "shop-coord")
        for ordinal in range(members):
            address = f"shop-coord-{ordinal}.{self.workload['spec']['serviceName']}:2888:3888"
            assert f"server.{ordinal + 1}={address}" in zoo_cfg
            zoo_cfg = zoo_cfg.replace(address, f"{HOST}:{free_port()}:{free_port()}")
        assert zoo_cfg.count("\nserver.") == members
        authority = Authority(root)
        key_store = authority.issue(HOST)
        secret = b64decode(self.objects["Secret/shop-coord-members"]["data"]["secret"]).decode()
        self.sources = {
            config_map_of(self.workload): {"zoo.cfg": zoo_cfg},
            "shop-coord-members": {"secret": secret},
            "certificates": {"tls-combined.pem": key_store.read_text(), "ca.crt": authority.file.read_text()},
            "credentials": {"auth": "digest:super:secret"},
        }
        self.pods = [Pod(root / f"coord-{n}", n + 1, self.workload, self.sources) for n in range(members)]
        self.tls = TlsSettings.from_files(ca=authority.file, cert=key_store) if values["tls"] else None

    @contextmanager
    def serving(self) -> Iterator[None]:
        with ExitStack() as stack:
            for pod in self.pods:
                pod.spawn()
                stack.callback(pod.kill)
            for pod in self.pods:
                wait_until(pod.is_ready, pod.tail, interval=0.1)
            yield

    def back_up(self) -> Path:
        job = self.objects["CronJob/shop-coord-backup"]
        root = self.root / "coord-restore-0"  # This pod mounts the same claim as the job.
        mount(job, self.sources, root)
        environment = environment_of(job, self.sources, root)
        assert environment["COORD_SERVER"] == "shop-coord:2181"
        environment["COORD_SERVER"] = self.pods[-1].hosts
        run([below(root, word) for word in container_of(job)["command"]], environment)
        (backup,) = (root / "backups").iterdir()
        return backup


@pytest.mark.parametrize(("members", "has_tls"), [(1, False), (1, True), (3, True), (5, False)])
def test_the_members_serve_and_are_backed_up(tools, tmp_path: Path, members: int, has_tls: bool) -> None:
    values = ALL_FEATURES if has_tls else ALL_FEATURES | {"tls": {}}
    release = Release(tools, tmp_path, values | {"members": members})
    first = release.pods[0]
    with release.serving():
        with connect(first.hosts, tls=release.tls, auth=[("digest", "owner:password")]) as zk:
            zk.create("/private", b"data", acl=CREATOR_ACL)
        with connect(release.pods[-1].hosts, tls=release.tls, auth=[("digest", "super:secret")]) as zk:
            zk.sync("/")
            assert zk.get("/private")[0] == b"data"
        assert backup_file.is_backup(release.back_up())

        # `kubectl exec` passes the container's variables to a command.
        environment = environment_of(release.workload, release.sources, first.directory, "shop-coord-0")
        assert environment.get("COORD_SERVER") == (
            "shop-coord-0.shop-coord-members:2181" if has_tls else None
        )
        assert "private" in run(["coord", "ls", "/"], environment | {"COORD_SERVER": first.hosts})


def restore_steps() -> list[str]:
    page = (CONTRIB.parent / "docs/howto/helm.md").read_text()
    section = page.partition("\n## Restore a backup\n")[2].partition("\n## ")[0]
    return re.findall(r"```text\n(.*?)```", section, re.DOTALL)


def test_no_step_of_the_restore_waits_without_a_limit() -> None:
    waits = re.findall(r"kubectl (?:wait|rollout|delete) .*", "".join(restore_steps()))
    assert waits
    assert [line for line in waits if not re.search("--timeout=|--wait=false", line)] == []


@pytest.mark.parametrize("is_abandoned", [False, True])
def test_the_manual_restores_the_backup(tools, tmp_path: Path, is_abandoned: bool) -> None:
    release = Release(tools, tmp_path, ALL_FEATURES)
    with release.serving(), connect(release.pods[-1].hosts, tls=release.tls) as zk:
        zk.create("/kept", b"data")
        backup = release.back_up()
        zk.set("/kept", b"newer")
    lost = release.pods[1].directory
    shutil.rmtree(lost / "data")
    (lost / "data").mkdir()

    idle = container_of(tools.render(maintenance=True)["StatefulSet/coord"])["command"]
    command = [below(lost, word) for word in idle]
    environment = {"PATH": PATH, "HOSTNAME": lost.name}
    with subprocess.Popen(command, env=environment, start_new_session=True) as shell:
        try:
            wait_until(lambda: [file.read_text() for file in lost.glob("data/myid")] == ["2\n"])
        finally:
            os.killpg(shell.pid, signal.SIGKILL)

    def run_step(script: str) -> str:
        """Run each `kubectl exec` in the pod's directory, with relative paths in place of its mounts."""
        script = re.sub(r"kubectl exec (?:-i )?(\S+) --", rf"env -C {tmp_path}/\1", below(Path("."), script))
        return run(["sh", "-c", script], environment)

    _, copy, move_away, restore, _, clean_up, abandon = restore_steps()
    run_step(copy.replace("FILE", backup.name))

    def highest_token(time: str) -> int:
        output = run_step(re.sub(r"\$\(date .*?\)", time, move_away))
        return max(map(int, re.findall(r"highest possible fencing token: (\d+)", output)))

    # The first attempt is interrupted after one member.
    first = highest_token("first")
    run_step(restore.replace("HIGHEST", str(first)).replace("0 1 2", "0"))
    second = highest_token("second")
    assert second > first
    assert run_step(restore.replace("HIGHEST", str(second))).count("restored:") == 3
    if is_abandoned:
        shutil.rmtree(lost / "data/coord")
        for directory in {pod.directory for pod in release.pods} - {lost}:
            script = abandon.replace("coord-N", directory.name).replace("OLD", "before-restore-first")
            run_step(script)
            assert "refused" in run_step(f"{script.rstrip()} || echo refused"), "a repetition changes nothing"
    with release.serving():
        run_step(clean_up)
        for pod in release.pods:
            with connect(pod.hosts, tls=release.tls) as zk:
                assert zk.get("/kept")[0] == (b"newer" if is_abandoned else b"data")
    assert not list(tmp_path.glob("*/data/*restore*"))
