"""Simulates Kubernetes for the StatefulSet in ``contrib/kubernetes/scalable.yaml``.

A pod gets a new address at each start, and keeps its disk. It is stopped by its `preStop` hook, then SIGTERM,
and SIGKILL after the grace period. A container that exits by itself is restarted.
"""

from __future__ import annotations

import json
import secrets
import shutil
import signal
import ssl
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from math import inf
from pathlib import Path
from threading import Thread
from typing import Any, Final

import trio
import trustme
import yaml

from tests.integration.joining.hosts import DOMAINS, HUB, Host, NamespaceNetwork
from tests.support.waiting import WAIT_SECONDS, until

MANIFEST: Final = Path(__file__).parents[3] / "contrib" / "kubernetes" / "scalable.yaml"
ACCOUNT: Final = Path("/run/secrets/kubernetes.io/serviceaccount")
API_PORT: Final = 6443
RESTART_SECONDS: Final = 0.5
POLL_SECONDS: Final = 0.02


@contextmanager
def serving_api(
    address: tuple[str, int], context: ssl.SSLContext, token: str, replicas: Callable[[], int]
) -> Iterator[int]:
    """Serve the one request of the Kubernetes API that the pods make, and yield the port."""

    class Api(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            known = self.path == "/apis/apps/v1/namespaces/default/statefulsets/coord"
            allowed = self.headers["Authorization"] == f"Bearer {token}"
            self.send_response(200 if known and allowed else 403)
            self.end_headers()
            self.wfile.write(json.dumps({"spec": {"replicas": replicas()}}).encode())

        def log_message(self, *_: object) -> None:
            pass

    server = ThreadingHTTPServer(address, Api)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    with server:
        thread = Thread(target=server.serve_forever, args=(POLL_SECONDS,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


class Pod:
    def __init__(self, name: str, host: Host, home: Path) -> None:
        self.name = name
        self.host = host
        self.home = home
        self.process: subprocess.Popen[bytes] | None = None
        self.is_wanted = False
        self.restarts = trio.CancelScope()
        home.mkdir()

    @property
    def log(self) -> Path:
        return self.home / "log"

    async def ended(self, timeout: float = WAIT_SECONDS) -> None:
        def has_ended() -> bool:
            return self.process is None or self.process.poll() is not None

        await until(has_ended, f"{self.home} ends", timeout=timeout)


class StatefulSet:
    """The simulated controller. Its methods work only while `run` is running."""

    def __init__(self, directory: Path, network: NamespaceNetwork, dns_seconds: float = 0.5) -> None:
        """A pod's name appears in DNS `dns_seconds` after its start."""
        self.manifest = MANIFEST.read_text()
        """A pod uses the text that is here when it starts."""
        self.replicas = 0
        self.pods: list[Pod] = []
        self.secret = secrets.token_hex().encode()
        self._directory = directory
        self._network = network
        self._dns_seconds = dns_seconds
        self._nursery: trio.Nursery | None = None

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        with self._api():
            async with trio.open_nursery() as self._nursery:
                task_status.started()
                try:
                    await trio.sleep_forever()
                finally:
                    for pod in self.pods:
                        self.kill(pod)

    @contextmanager
    def _api(self) -> Iterator[None]:
        """Serve the part of the Kubernetes API that the pods use, and create their service account."""
        token, authority = secrets.token_hex(), trustme.CA()
        ACCOUNT.mkdir(parents=True)
        (ACCOUNT / "namespace").write_text("default")
        (ACCOUNT / "token").write_text(token)
        authority.cert_pem.write_to_path(ACCOUNT / "ca.crt")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        authority.issue_cert(str(HUB)).configure_cert(context)
        with serving_api((str(HUB), API_PORT), context, token, lambda: self.replicas):
            yield

    # -- pods -----------------------------------------------------------------------------------------

    def _container(self, pod: Pod) -> Any:
        """Return the container's spec, with the paths of this pod."""
        text = self.manifest
        for mounted in ("/data", "/conf", "/members"):
            text = text.replace(mounted, f"{pod.home}{mounted}")
        text = text.replace("$(POD_NAME)", pod.name).replace("$(POD_NAMESPACE)", "default")
        parts = list(yaml.safe_load_all(text))
        (settings,) = [part["data"]["zoo.cfg"] for part in parts if part["kind"] == "ConfigMap"]
        for directory in ("data", "conf", "members"):
            (pod.home / directory).mkdir(parents=True, exist_ok=True)
        (pod.home / "conf" / "zoo.cfg").write_text(settings)
        (pod.home / "members" / "secret").write_bytes(self.secret)
        (pods,) = [part["spec"]["template"]["spec"] for part in parts if part["kind"] == "StatefulSet"]
        return pods["containers"][0] | {"grace": pods["terminationGracePeriodSeconds"]}

    def _spawn(self, pod: Pod, command: list[str]) -> subprocess.Popen[bytes]:
        api = {"KUBERNETES_SERVICE_HOST": str(HUB), "KUBERNETES_SERVICE_PORT_HTTPS": str(API_PORT)}
        return pod.host.spawn([sys.executable, "-m", *command], pod.log, api)

    async def scale(self, replicas: int) -> None:
        """Start or terminate pods concurrently. Return when the terminating pods have stopped."""
        self.replicas = replicas
        while len(self.pods) < replicas:
            name = f"coord-{len(self.pods)}"
            self.pods.append(Pod(name, self._network.add_host(name), self._directory / name))
        for pod in self.pods[:replicas]:
            if not pod.is_wanted:
                self.start(pod)
        async with trio.open_nursery() as ending:
            for pod in self.pods[replicas:]:
                if pod.is_wanted:
                    ending.start_soon(self.end, pod)

    def start(self, pod: Pod) -> None:
        assert self._nursery is not None
        pod.is_wanted = True
        pod.host.move_to(self._network.new_address())
        pod.restarts = trio.CancelScope()
        self._nursery.start_soon(self._keep_running, pod, pod.restarts)
        self._nursery.start_soon(self._publish_later, pod)

    async def _keep_running(self, pod: Pod, until: trio.CancelScope) -> None:
        with until:
            while True:
                pod.process = self._spawn(pod, self._container(pod)["command"])
                await pod.ended(timeout=inf)  # a healthy pod runs until the scenario ends it
                await trio.sleep(RESTART_SECONDS)

    async def _publish_later(self, pod: Pod) -> None:
        await trio.sleep(self._dns_seconds)
        self._publish()

    def _publish(self) -> None:
        """Publish the running pods in DNS. (A Service would list only ready pods, a headless one all.)"""
        here = {pod.name: pod.host.address for pod in self.pods if pod.is_wanted}
        names = {f"{name}.coord-members": [address] for name, address in here.items()}
        names |= {"coord-members": [*here.values()], "coord": [*here.values()]}
        self._network.names = {f"{name}.{DOMAINS[0]}": where for name, where in names.items()}

    async def end(self, pod: Pod) -> None:
        """Terminate a pod as Kubernetes does."""
        pod.is_wanted = False
        pod.restarts.cancel()
        container = self._container(pod)
        with trio.move_on_after(container["grace"]):
            hook = self._spawn(pod, container["lifecycle"]["preStop"]["exec"]["command"])
            await trio.to_thread.run_sync(hook.wait)
            assert pod.process is not None
            pod.process.send_signal(signal.SIGTERM)
            await pod.ended()
        self.kill(pod)
        self._publish()

    def kill(self, pod: Pod) -> None:
        """Send SIGKILL. The container restarts unless the pod is terminating."""
        if pod.process is not None and pod.process.poll() is None:
            pod.process.kill()
            pod.process.wait()

    async def restart(self, pod: Pod, *, new_disk: bool = False) -> None:
        await self.end(pod)
        if new_disk:
            shutil.rmtree(pod.home / "data")
        self.start(pod)
