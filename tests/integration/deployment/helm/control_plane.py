"""A real Kubernetes API server with etcd and a scheduler, on the loopback address. It runs no pods."""

from __future__ import annotations

import secrets
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.integration.deployment.helm.chart import CommandError, Tools, skip_without
from tests.support.certificates import Authority
from tests.support.servers import HOST, free_port
from tests.support.waiting import wait_until


@contextmanager
def control_plane(directory: Path) -> Iterator[Tools]:
    skip_without("helm", "kubectl", "etcd", "kube-apiserver", "kube-scheduler")
    authority = Authority(directory)
    key_store = authority.issue(HOST)
    token = secrets.token_hex()
    (directory / "tokens.csv").write_text(f"{token},test,test,system:masters\n")
    port = free_port()
    etcd = f"http://{HOST}:{free_port()}"
    peer = f"http://{HOST}:{free_port()}"
    tools = Tools(directory, port, ca=authority.file, token=token)
    log = directory / "control-plane.log"
    processes = []

    def start(*command: str) -> None:
        with log.open("ab") as output:
            process = subprocess.Popen(command, env=tools.environment, stdout=output, stderr=output)
        stack.callback(process.wait)
        stack.callback(process.kill)
        processes.append(process)

    def is_ready() -> bool:
        assert all(process.poll() is None for process in processes), log.read_text()[-4000:]
        try:
            return tools.run("kubectl", "get", "--raw=/readyz") == "ok"
        except CommandError:
            return False

    with ExitStack() as stack:
        start(
            "etcd",
            f"--data-dir={directory}/etcd",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        )
        start(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--bind-address={HOST}",
            f"--advertise-address={HOST}",
            f"--secure-port={port}",
            "--endpoint-reconciler-type=none",  # The reconciler rejects a loopback address.
            f"--tls-cert-file={key_store}",
            f"--tls-private-key-file={key_store}",
            f"--token-auth-file={directory}/tokens.csv",
            "--authorization-mode=RBAC",
            f"--service-account-issuer=https://{HOST}:{port}",
            f"--service-account-key-file={key_store}",
            f"--service-account-signing-key-file={key_store}",
            "--service-cluster-ip-range=10.0.0.0/24",
            # These plugins depend on controllers, which do not run here.
            "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
        )
        wait_until(is_ready, lambda: log.read_text()[-4000:], interval=0.5)
        start("kube-scheduler", f"--kubeconfig={tools.kubeconfig}", "--secure-port=0", "--leader-elect=false")
        yield tools
