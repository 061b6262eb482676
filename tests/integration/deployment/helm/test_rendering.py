"""The rendered Helm chart agrees with contrib/kubernetes and follows its values. Wrong values are refused."""

from __future__ import annotations

import pytest
import yaml

from tests.integration.deployment.helm.chart import (
    ALL_FEATURES,
    CHART,
    CONTRIB,
    CommandError,
    by_name,
    container_of,
    pod_of,
)

pytestmark = pytest.mark.nightly

MAY_DIFFER = {"labels", "annotations", "selector", "affinity", "topologySpreadConstraints"}
"""The chart has labels for each release, and also runs on fewer nodes than it has members."""


def comparable(value, key=""):
    if key == "zoo.cfg":
        return sorted(line for line in value.splitlines() if not line.startswith("#"))
    if isinstance(value, dict):
        return {key: comparable(item, key) for key, item in value.items() if key not in MAY_DIFFER}
    return list(map(comparable, value)) if isinstance(value, list) else value


def test_the_chart_agrees_with_the_manifests(tools) -> None:
    manifests = by_name((CONTRIB / "kubernetes/coord.yaml").read_text())
    existing = {"existingSecret": "coord-members"}
    assert comparable(tools.render(memberSecret=existing)) == comparable(manifests)

    manifests |= by_name((CONTRIB / "kubernetes/backup.yaml").read_text())
    # The chart refers to this secret only if the values name it.
    del container_of(manifests["CronJob/coord-backup"])["env"][1]["valueFrom"]["secretKeyRef"]["optional"]
    rendered = tools.render(memberSecret=existing, backup={"enabled": True, "authSecret": "coord-backup"})
    assert comparable(rendered) == comparable(manifests)


@pytest.mark.parametrize("values", [{}, ALL_FEATURES])
def test_helm_lint_accepts_the_chart(tools, values) -> None:
    assert "0 chart(s) failed" in tools.helm("lint", "--strict", "--kube-version=1.28.0", CHART, **values)


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"image": ""}, "--set image=NAME"),
        ({"members": 2}, "members"),
        ({"members": "3"}, "members"),
        ({"replicas": 3}, "replicas"),
        ({"storage": {"size": "10GB"}}, "size"),
        ({"resources": {"limits": {"memory": "plenty"}}}, "memory"),
        ({"superuser": {"digest": "password"}}, "digest"),
        ({"tls": {"enabled": True}}, "enabled"),
        ({"backup": {"schedule": "daily"}}, "schedule"),
        ({"backup": {"retentionDays": 0}}, "retentionDays"),
        ({"extraConfig": ["snapCount=5\nserver.4=host:2888:3888"]}, "extraConfig"),
        ({"extraConfig": ["server.4=host:2888:3888"]}, "the chart sets these"),
        ({"release": "1st"}, "choose another release name"),
        ({"release": "a" * 40}, "choose another release name"),
    ],
)
def test_wrong_values_are_refused(tools, values, message) -> None:
    with pytest.raises(CommandError, match=message):
        tools.render(**values)


def test_the_values_reach_the_pods(tools) -> None:
    resources = {"requests": {"cpu": 2, "memory": "1Gi"}, "limits": {"memory": "4Gi"}}
    storage = {"size": "50Gi", "className": "fast"}
    objects = tools.render(openshift=True, resources=resources, storage=storage, **ALL_FEATURES)
    members = objects["StatefulSet/coord"]
    assert container_of(members)["resources"] == resources
    claim = members["spec"]["volumeClaimTemplates"][0]["spec"]
    assert (claim["storageClassName"], claim["resources"]["requests"]["storage"]) == ("fast", "50Gi")
    for workload in (members, objects["CronJob/coord-backup"]):
        pod = pod_of(workload)["spec"]
        assert pod["imagePullSecrets"] == [{"name": "registry"}]
        assert set(pod["securityContext"]) == {"runAsNonRoot", "fsGroupChangePolicy", "seccompProfile"}


def test_further_lines_are_not_interpreted(tools) -> None:
    line = 'ssl.keyStore.password={{ .Release.Name }}: "#'
    assert tools.render(extraConfig=[line])["ConfigMap/coord"]["data"]["zoo.cfg"].endswith(f"\n{line}\n")


def test_each_release_selects_only_its_own_members(tools) -> None:
    objects = tools.render("shop", **ALL_FEATURES)
    others = tools.render("mail", **ALL_FEATURES)
    assert not objects.keys() & others.keys()
    pods = {
        name: pod_of(item)["metadata"]["labels"]
        for name, item in (objects | others).items()
        if item["kind"] in ("StatefulSet", "CronJob")
    }
    selectors = [item["spec"]["selector"] for item in objects.values() if "selector" in item.get("spec", {})]
    assert len(selectors) == 5
    for selector in selectors:
        wanted = selector.get("matchLabels", selector).items()
        assert [name for name, labels in pods.items() if wanted <= labels.items()] == [
            "StatefulSet/shop-coord"
        ]


def test_the_alerts_select_the_job_of_the_pod_monitor(tools) -> None:
    objects = tools.render("shop", **ALL_FEATURES)
    monitor = objects["PodMonitor/shop-coord"]
    rules = objects["PrometheusRule/shop-coord"]
    (endpoint,) = monitor["spec"]["podMetricsEndpoints"]
    assert endpoint["relabelings"][0]["replacement"] == "default/shop-coord"
    alerts = (CONTRIB / "prometheus/alerts.yml").read_text()
    assert rules["spec"] == yaml.safe_load(alerts.replace('job="coord"', 'job="default/shop-coord"'))
    assert monitor["metadata"]["labels"]["release"] == rules["metadata"]["labels"]["release"] == "prometheus"
    assert "PrometheusRule/coord" not in tools.render(podMonitor={"enabled": True, "alerts": False})
