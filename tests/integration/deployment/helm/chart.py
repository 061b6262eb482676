"""Runs helm and kubectl for the chart's tests, always with the test's own kubeconfig."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from tests.support.servers import HOST
from tests.support.waiting import WAIT_SECONDS

CONTRIB = Path(__file__).parents[4] / "contrib"
CHART = CONTRIB / "helm" / "coord"
IMAGE = "registry.example.org/coord:latest"
DIGEST = "lK75jTNcA+U9vtVEw5vB51mj/w4="
"""The digest of super:secret."""
ALL_FEATURES = {
    "imagePullSecrets": ["registry"],
    "extraConfig": ["snapCount=50000"],
    "superuser": {"digest": DIGEST},
    "tls": {"existingSecret": "certificates"},
    "backup": {"enabled": True, "authSecret": "credentials"},
    "networkPolicy": {"enabled": True},
    "podMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
}


def skip_without(*programs: str) -> None:
    """Skip the test even in CI, because Debian has no packages from which `.ci/install` could get these."""
    if missing := [program for program in programs if not shutil.which(program)]:
        pytest.skip(f"{', '.join(missing)} not found; `make test-helm` installs the tools with micromamba")


class CommandError(Exception):
    """A program has failed. The message is its error output."""


class Tools:
    """helm and kubectl, for the API server on one port of the loopback address."""

    def __init__(self, directory: Path, port: int, *, ca: Path | None = None, token: str = "none") -> None:
        self.kubeconfig = directory / "kubeconfig"
        cluster = {"server": f"https://{HOST}:{port}", "certificate-authority": str(ca or "")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.kubeconfig.touch(mode=0o600)
        self.kubeconfig.write_text(yaml.safe_dump(config))
        # No other variable is inherited, because HELM_KUBEAPISERVER or a proxy could lead to another cluster.
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "KUBECONFIG": str(self.kubeconfig),
        }
        self.namespace = "default"

    def run(self, program: str, *arguments: str | Path, stdin: str = "") -> str:
        command = [program, f"--kubeconfig={self.kubeconfig}", f"--namespace={self.namespace}", *arguments]
        done = subprocess.run(
            command, env=self.environment, input=stdin, capture_output=True, text=True, timeout=WAIT_SECONDS
        )
        if done.returncode:
            raise CommandError(done.stderr + done.stdout)
        return done.stdout

    def helm(self, *arguments: str | Path, **values) -> str:
        return self.run("helm", *arguments, "--values=-", stdin=yaml.safe_dump({"image": IMAGE, **values}))

    def render(self, release: str = "coord", **values) -> dict:
        return by_name(self.helm("template", release, CHART, "--kube-version=1.28.0", **values))

    def get(self, *arguments: str) -> dict:
        return yaml.safe_load(self.run("kubectl", "get", "--output=json", *arguments))

    def create(self, *objects: dict) -> None:
        self.run("kubectl", "create", "--filename=-", stdin=yaml.safe_dump_all(objects))


@contextmanager
def without_cluster(directory: Path) -> Iterator[Tools]:
    """Yield tools whose kubeconfig names a reserved port that refuses all connections."""
    skip_without("helm")
    with socket.socket() as reserved:
        reserved.bind((HOST, 0))
        yield Tools(directory, reserved.getsockname()[1])


def by_name(manifests: str) -> dict:
    """Return the objects in a YAML stream, with keys such as "Service/coord"."""
    objects = filter(None, yaml.safe_load_all(manifests))
    return {f"{item['kind']}/{item['metadata']['name']}": item for item in objects}


def pod_of(workload: dict) -> dict:
    """Return the pod template of a StatefulSet or a CronJob."""
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]


def container_of(workload: dict) -> dict:
    (container,) = pod_of(workload)["spec"]["containers"]
    return container


def config_map_of(members: dict) -> str:
    """Return the name of the ConfigMap that the pods of a StatefulSet mount."""
    (name,) = [
        item["configMap"]["name"] for item in pod_of(members)["spec"]["volumes"] if "configMap" in item
    ]
    return name


def zoo_cfg_of(objects: dict, name: str = "coord") -> str:
    return objects[f"ConfigMap/{config_map_of(objects[f'StatefulSet/{name}'])}"]["data"]["zoo.cfg"]
