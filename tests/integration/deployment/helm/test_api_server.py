"""Helm installs, upgrades and uninstalls the chart on a real Kubernetes API server."""

from __future__ import annotations

import json
import secrets
import shutil
from collections import Counter
from contextlib import suppress

import pytest

from tests.integration.deployment.helm.chart import (
    ALL_FEATURES,
    CHART,
    CommandError,
    by_name,
    config_map_of,
    container_of,
    pod_of,
)
from tests.integration.deployment.helm.control_plane import control_plane
from tests.repository.released.sources import released_source
from tests.support.waiting import wait_until

pytestmark = pytest.mark.nightly

KINDS = "statefulsets,services,configmaps,poddisruptionbudgets,cronjobs,persistentvolumeclaims,secrets"
RELEASES = {
    "0.6.0": "0e95c5fab7e5346e21aaf219d02845f16daa3150",
    "0.7.0": "078973dcb905c22e83be3dd4f6bce347c9f2a225",
    "0.8.0": "8b1f3dc6ceb2fb73fe2f4ccd7f1d79e9657d41c5",
    "0.9.0": "922dc947ff5f8e0dafd786868c1ab8c3872cea73",
    "0.10.0": "6df5bac4f157b69612c903e6484014843576e99e",
    "0.11.0": "fb725b02d4233c6bbc70cd267c814fb1486729c7",
    "0.12.0": "b425e5a2c3608d6111b2a5c980a3abd11fae174e",
    "0.13.0": "17d9d969482aa3eefb6121642050727cb6b827a6",
    "0.14.0": "d6539407a7b3be4044a4226d84638990e5786a88",
    "0.15.0": "075964e2cfd9325395db93154327ebeff895fdb3",
    "0.16.0": "b250d69b97fcfd3556d5a825ba948f4f491f7214",
}
"""The commits of the releases with a chart."""
GOOD = {"backup": {"enabled": True}, "extraConfig": ["maxClientCnxns=200"]}
LIMITS = {"resources": {"limits": {"memory": "1Gi"}}}
REFUSED = LIMITS | {"backup": {"enabled": True, "schedule": "0 24 * * *"}}
"""Kubernetes accepts the StatefulSet with these values, and refuses the CronJob."""


@pytest.fixture(scope="module")
def shared_cluster(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as tools:
        yield tools


@pytest.fixture
def cluster(shared_cluster):
    """The tools, with a new namespace that enforces the strictest Pod Security Standard."""
    shared_cluster.namespace = f"test-{secrets.token_hex(4)}"
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    shared_cluster.create(core_object("Namespace", shared_cluster.namespace, labels))
    return shared_cluster


def core_object(kind: str, name: str, labels: dict | None = None, **fields) -> dict:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "labels": labels or {}}, **fields}


def versions(cluster, release: str = "coord") -> dict[str, str]:
    """Return the resource version of each of the release's objects."""
    items = cluster.get(KINDS, f"--selector=app.kubernetes.io/instance={release}")["items"]
    return {
        f"{item['kind']}/{item['metadata']['name']}": item["metadata"]["resourceVersion"] for item in items
    }


def released_chart(version: str, directory):
    return released_source(RELEASES[version], directory, ["contrib/helm"]) / "contrib/helm/coord"


def config_maps(cluster) -> dict[str, dict]:
    return {item["metadata"]["name"]: item["data"] for item in cluster.get("configmaps")["items"]}


def monitoring_definition(kind: str) -> dict:
    """Return a stand-in for one of the Prometheus Operator's resource definitions. It accepts any fields."""
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.monitoring.coreos.com"},
        "spec": {
            "group": "monitoring.coreos.com",
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


def test_install_upgrade_and_uninstall(cluster, tmp_path) -> None:
    notes = cluster.helm("install", "coord", CHART)
    assert ",".join(f"coord-{n}.coord-members.{cluster.namespace}.svc:2181" for n in range(3)) in notes
    assert "Upgrade only while all members are ready" in notes
    cluster.helm("install", "mail", CHART, members=1)
    neighbor = versions(cluster, "mail")
    secret = cluster.get("secret/coord-members")["data"]
    assert secret != cluster.get("secret/mail-coord-members")["data"]
    installed = cluster.get("statefulset/coord")

    # A new version of the chart restarts no pod by itself.
    newer = shutil.copytree(CHART, tmp_path / "coord")
    description = (newer / "Chart.yaml").read_text()
    (newer / "Chart.yaml").write_text(description.replace("\nversion: ", "\nversion: 10"))
    cluster.helm("upgrade", "coord", newer)
    upgraded = cluster.get("statefulset/coord")
    assert upgraded["metadata"]["labels"] != installed["metadata"]["labels"]
    assert upgraded["spec"] == installed["spec"]

    cluster.helm("upgrade", "coord", newer, extraConfig=["snapCount=50000"])
    upgraded = cluster.get("statefulset/coord")
    assert pod_of(upgraded) != pod_of(installed)
    assert upgraded["spec"]["updateStrategy"]["type"] == "RollingUpdate"
    assert upgraded["spec"]["updateStrategy"]["rollingUpdate"].get("maxUnavailable", 1) == 1
    assert cluster.get("secret/coord-members")["data"] == secret

    cluster.create(monitoring_definition("PodMonitor"), monitoring_definition("PrometheusRule"))
    cluster.run("kubectl", "wait", "--for=condition=Established", "crd", "--all", "--timeout=100s")
    existing = {"existingSecret": "coord-members"}
    notes = cluster.helm("upgrade", "coord", newer, image="coord:2", memberSecret=existing, **ALL_FEATURES)
    assert f" coord.{cluster.namespace}.svc:2181" in notes, "an older certificate has only this name"
    assert cluster.get("secret/coord-members")["data"] == secret
    assert len(cluster.get("podmonitors,prometheusrules")["items"]) == 2
    for name in ("statefulset/coord", "cronjob/coord-backup"):
        pod = pod_of(cluster.get(name))["spec"]
        if name.startswith("statefulset"):
            pod["volumes"].append({"name": "data", "emptyDir": {}})
        pod["nodeSelector"] = {"node": "none"}
        cluster.create(core_object("Pod", name.replace("/", "-"), spec=pod))  # Pod Security must admit it.

    cluster.run("helm", "uninstall", "coord")
    assert set(versions(cluster)) == {"Secret/coord-members", "PersistentVolumeClaim/coord-backups"}
    assert versions(cluster, "mail") == neighbor


@pytest.mark.parametrize("options", [[], ["--reuse-values"], ["--reuse-values", "--set=maintenance=true"]])
@pytest.mark.parametrize("version", RELEASES)
def test_an_installation_of_a_release_upgrades(cluster, tmp_path, version, options) -> None:
    released = released_chart(version, tmp_path)
    values = {"tls": {"existingSecret": "certificates"}, "backup": {"enabled": True}}
    cluster.helm("install", "coord", released, **values)
    kept = ("secret/coord-members", f"configmap/{config_map_of(cluster.get('statefulset/coord'))}")
    data = [cluster.get(name)["data"] for name in kept]
    objects = versions(cluster).keys()
    backup = container_of(cluster.get("cronjob/coord-backup"))
    cluster.helm("upgrade", "coord", CHART, *options, **values)
    assert objects <= versions(cluster).keys()
    assert [cluster.get(name)["data"] for name in kept] == data
    assert container_of(cluster.get("cronjob/coord-backup")) == backup


def test_the_config_maps_of_running_pods_are_kept(cluster) -> None:
    def deploy(line: str, *, rollout_ends: bool) -> str:
        cluster.helm("upgrade", "--install", "coord", CHART, extraConfig=[line])
        status = {"currentRevision": "old", "updateRevision": "old" if rollout_ends else "new"}
        patch = f"--patch={json.dumps({'status': status})}"
        cluster.run("kubectl", "patch", "statefulset/coord", "--subresource=status", "--type=merge", patch)
        return config_map_of(cluster.get("statefulset/coord"))

    def last_lines() -> dict[str, str]:
        items = cluster.get("configmaps")["items"]
        return {item["metadata"]["name"]: item["data"]["zoo.cfg"].split()[-1] for item in items}

    good = deploy("snapCount=1000", rollout_ends=True)
    bad = deploy("snapCount=many", rollout_ends=False)
    worse = deploy("snapCount=more", rollout_ends=False)
    assert len({good, bad, worse}) == 3
    assert last_lines() == {good: "snapCount=1000", bad: "snapCount=many", worse: "snapCount=more"}
    cluster.run("helm", "rollback", "coord", "1")
    assert last_lines() == {good: "snapCount=1000"}
    later = [deploy(f"snapCount={2000 + number}", rollout_ends=number < 9) for number in range(10)]
    previous = deploy("snapCount=3000", rollout_ends=True)
    assert last_lines().keys() == {good, *later, previous}, "none is dropped during a rollout"
    current = deploy("snapCount=4000", rollout_ends=True)
    assert last_lines().keys() == {previous, current}
    cluster.run("helm", "uninstall", "coord")
    assert not last_lines()


@pytest.mark.parametrize("version", [*RELEASES, "current"])
@pytest.mark.parametrize("change", [{}, {"extraConfig": ["maxClientCnxns=300"]}])
def test_a_refused_upgrade_is_rolled_back(cluster, tmp_path, version, change) -> None:
    first = CHART if version == "current" else released_chart(version, tmp_path)
    cluster.helm("install", "coord", first, backup={"enabled": True})
    cluster.helm("upgrade", "coord", CHART, **GOOD)
    good_members = cluster.get("statefulset/coord")
    good_files = config_maps(cluster)
    assert len(good_files) == 2

    with pytest.raises(CommandError, match="above maximum"):
        cluster.helm("upgrade", "coord", CHART, **GOOD | REFUSED | change)
    assert "limits" in container_of(cluster.get("statefulset/coord"))["resources"]
    assert config_map_of(good_members) in config_maps(cluster)
    # Helm 4.2 tolerates an object outside the failed revision, but earlier versions refuse the rollback.
    listed = by_name(cluster.run("helm", "get", "manifest", "coord", "--revision=3"))
    assert {f"ConfigMap/{name}" for name in config_maps(cluster)} <= listed.keys()

    cluster.run("helm", "rollback", "coord", "2")
    assert cluster.get("statefulset/coord")["spec"] == good_members["spec"]
    assert config_maps(cluster) == good_files


def test_two_upgrades_undo_a_refused_one_that_has_dropped_an_object(cluster) -> None:
    good = GOOD | {"networkPolicy": {"enabled": True}}
    cluster.helm("install", "coord", CHART, **good)
    good_members = cluster.get("statefulset/coord")["spec"]
    with pytest.raises(CommandError, match="above maximum"):
        cluster.helm("upgrade", "coord", CHART, **GOOD | REFUSED)
    with suppress(CommandError):  # only Helm 4.2 and later can roll this back
        cluster.run("helm", "rollback", "coord", "1")
    cluster.helm("upgrade", "coord", CHART, **GOOD | LIMITS)
    cluster.helm("upgrade", "coord", CHART, **good)
    assert cluster.get("statefulset/coord")["spec"] == good_members
    assert cluster.get("networkpolicy/coord")


@pytest.mark.parametrize("suspensions", [[], [True, False], [True]])
def test_the_maintenance_mode_outlasts_an_upgrade(cluster, suspensions) -> None:
    def backup_job_fields() -> dict:
        return cluster.get("cronjob/coord-backup")["spec"] | {"jobTemplate": None}  # the image changes

    cluster.helm("install", "coord", CHART, backup={"enabled": True})
    cluster.run(
        "kubectl", "patch", "cronjob/coord-backup", '--patch={"spec":{"startingDeadlineSeconds":600}}'
    )
    for suspend in suspensions:
        cluster.run(
            "kubectl",
            "patch",
            "cronjob/coord-backup",
            f"--patch={json.dumps({'spec': {'suspend': suspend}})}",
        )
    backup_job = backup_job_fields()
    serving = cluster.get("statefulset/coord")["spec"]
    cluster.helm("upgrade", "coord", CHART, "--reuse-values", maintenance=True)
    cluster.helm("upgrade", "coord", CHART, "--reuse-values", image="coord:2")
    members = cluster.get("statefulset/coord")
    assert container_of(members)["command"][0] == "sh"
    assert not [key for key in container_of(members) if key.endswith("Probe")]
    stop = {"schedule": "0 0 31 2 *"} if False in suspensions else {"suspend": True}
    assert backup_job_fields() == backup_job | stop
    backups = pod_of(cluster.get("statefulset/coord-restore"))["spec"]
    cluster.create(core_object("Pod", "coord-restore-0", spec=backups))  # Pod Security must admit it.

    cluster.helm("upgrade", "coord", CHART, "--reuse-values", maintenance=False)
    assert cluster.get("statefulset/coord")["spec"] == serving
    assert backup_job_fields() in (backup_job, backup_job | {"suspend": False})  # Helm 3 also ends a pause
    assert "StatefulSet/coord-restore" not in versions(cluster)


@pytest.mark.parametrize(
    ("members", "claims", "existing_secret"),
    [(3, 2, "own"), (5, 4, "own"), (3, 3, "own"), (3, 2, ""), (5, 3, ""), (3, 4, "")],
)
def test_a_reinstallation_needs_the_original_number(cluster, members, claims, existing_secret) -> None:
    secret = {"existingSecret": existing_secret}
    cluster.helm("install", "coord", CHART, members=members, memberSecret=secret)
    claim = cluster.get("statefulset/coord")["spec"]["volumeClaimTemplates"][0]["spec"]
    cluster.create(
        *(core_object("PersistentVolumeClaim", f"data-coord-{n}", spec=claim) for n in range(claims))
    )
    cluster.run("helm", "uninstall", "coord")
    for other in {1, 3, 5} - {members}:
        with pytest.raises(CommandError, match=f"expected members={members}"):
            cluster.helm("install", "coord", CHART, members=other, memberSecret=secret)
    cluster.helm("install", "coord", CHART, members=members, memberSecret=secret)


def test_unsafe_upgrades_change_nothing(cluster) -> None:
    values = {"storage": {"size": "1024Mi"}, "backup": {"enabled": True, "storage": {"className": "slow"}}}
    cluster.helm("install", "coord", CHART, **values)
    before = versions(cluster)
    for change, message in [
        ({"members": 5}, "expected members=3.*Change the number of members"),
        ({"members": 1}, "expected members=3.*Change the number of members"),
        ({"storage": {"size": "2Gi"}}, "Enlarge the volumes"),
        ({"storage": {"size": "1024Mi", "className": "fast"}}, "Enlarge the volumes"),
        ({"backup": {"enabled": True, "storage": {"className": "fast"}}}, "className=slow"),
    ]:
        with pytest.raises(CommandError, match=message):
            cluster.helm("upgrade", "coord", CHART, **values | change)
    assert versions(cluster) == before

    # A recovery stops all members and starts them again.
    for replicas in (0, 3):
        cluster.run("kubectl", "scale", "statefulset/coord", f"--replicas={replicas}")
    cluster.helm("upgrade", "coord", CHART, image="coord:2", **values)


def test_the_volumes_determine_the_members_without_a_stateful_set(cluster) -> None:
    cluster.helm("install", "coord", CHART)
    secret = cluster.get("secret/coord-members")["data"]
    claim = cluster.get("statefulset/coord")["spec"]["volumeClaimTemplates"][0]["spec"]
    cluster.create(*(core_object("PersistentVolumeClaim", f"data-coord-{n}", spec=claim) for n in range(3)))

    # This is the manual's way to enlarge the volumes. There are no pods to orphan.
    cluster.run("kubectl", "delete", "statefulset/coord")
    cluster.helm("upgrade", "coord", CHART, storage={"size": "20Gi"})
    assert cluster.get("statefulset/coord")["spec"]["volumeClaimTemplates"][0]["spec"] != claim

    cluster.run("helm", "uninstall", "coord")
    with pytest.raises(CommandError, match="expected members=3"):
        cluster.helm("install", "coord", CHART, members=1)
    cluster.helm("install", "coord", CHART)
    assert cluster.get("secret/coord-members")["data"] == secret


@pytest.mark.parametrize(
    ("zones", "members_per_node", "members_per_zone"),
    [([""], [3], [3]), (["", "", ""], [1, 1, 1], [3]), (list("aaaaaaabbc"), [1, 1, 1], [1, 1, 1])],
    ids=["one node", "no zones", "three zones"],
)
def test_the_scheduler_spreads_the_members(cluster, zones, members_per_node, members_per_zone) -> None:
    pool = {"pool": cluster.namespace}
    zone_of = {f"{cluster.namespace}-{number}": zone for number, zone in enumerate(zones)}
    status = {"allocatable": {"cpu": "16", "memory": "64Gi", "pods": "100"}}

    def node(name: str, zone: str, **spec) -> dict:
        labels = (
            pool | {"kubernetes.io/hostname": name} | ({"topology.kubernetes.io/zone": zone} if zone else {})
        )
        return core_object("Node", name, labels, spec=spec, status=status)

    taint = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}
    nodes = [node(name, zone) for name, zone in zone_of.items()]
    cluster.create(node(f"{cluster.namespace}-control-plane", "", taints=[taint]), *nodes)
    cluster.helm("install", "coord", CHART)
    pod = pod_of(cluster.get("statefulset/coord"))
    pod["spec"]["volumes"].append({"name": "data", "emptyDir": {}})
    pod["spec"]["nodeSelector"] = pool
    labels = pod["metadata"]["labels"]
    cluster.create(*(core_object("Pod", f"coord-{n}", labels, spec=pod["spec"]) for n in range(3)))

    def placement() -> list[str]:
        return [item["spec"].get("nodeName") for item in cluster.get("pods")["items"]]

    wait_until(lambda: all(placement()), interval=0.2)
    assert list(Counter(placement()).values()) == members_per_node
    assert list(Counter(map(zone_of.get, placement())).values()) == members_per_zone
