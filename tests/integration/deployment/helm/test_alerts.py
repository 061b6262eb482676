"""promtool evaluates the chart's alerts, for a release in the namespace "team"."""

from __future__ import annotations

import subprocess

import pytest
import yaml

from tests.support.tools import missing_program

pytestmark = [pytest.mark.nightly, pytest.mark.needs(missing_program("prometheus"))]

MEMBER = '{job="team/coord",instance="10.0.0.1:8080",namespace="team"}'
SCHEDULED = 'kube_cronjob_status_last_schedule_time{namespace="team",cronjob="coord-backup"}'
SUCCEEDED = SCHEDULED.replace("schedule", "successful")
SUSPENDED = SCHEDULED.replace("status_last_schedule_time", "spec_suspend")
BACKUPS = ("backups are not succeeding", "warning")
DAY = 86400


def constant(value: int) -> str:
    """Return a series in promtool's notation, which has one sample per minute."""
    return f"{value}+0x120"


UP = {f"up{MEMBER}": constant(1)}
LEADER = UP | {f"leader_uptime{MEMBER}": constant(1)}
SECOND_LEADER = f"leader_uptime{MEMBER}".replace("10.0.0.1", "10.0.0.2")
SLOW_REQUESTS = {
    f"request_duration_seconds_sum{MEMBER}": "0+30x120",
    f"request_duration_seconds_count{MEMBER}": "0+100x120",
}


@pytest.mark.parametrize(
    ("series", "expected"),
    [
        (UP, []),
        ({f"up{MEMBER}": "1 1 stale"}, [("all pods are gone", "critical")]),
        (
            UP | {f"time_without_leader{MEMBER}": constant(1)},
            [("the ensemble has no leader", "critical"), ("a member has no leader", "warning")],
        ),
        (LEADER | {SECOND_LEADER: constant(1)}, [("the servers do not form one ensemble", "critical")]),
        (LEADER | {SECOND_LEADER.replace("team/coord", "team/shop-coord"): constant(1)}, []),
        (UP | SLOW_REQUESTS, [("avg latency is too high", "warning")]),
        (UP | {SCHEDULED: constant(DAY), SUCCEEDED: constant(DAY + 9), SUSPENDED: constant(0)}, []),
        (UP | {SCHEDULED: f"{DAY}+60x120", SUCCEEDED: f"{DAY - 50}+60x120"}, []),
        (UP | {SCHEDULED: constant(2 * DAY), SUCCEEDED: f"{DAY}+0x55 {2 * DAY + 3300}+0x65"}, []),
        (UP | {SCHEDULED: constant(2 * DAY), SUCCEEDED: constant(DAY)}, [BACKUPS]),
        (UP | {SCHEDULED: constant(DAY)}, [BACKUPS]),
        (UP | {SUSPENDED: constant(1)}, [BACKUPS]),
        (UP | {SCHEDULED.replace("team", "other"): constant(DAY)}, []),
    ],
    ids=[
        "healthy",
        "no pods",
        "no leader",
        "two leaders",
        "the leader of another release",
        "slow requests",
        "daily backups",
        "a backup each minute",
        "a slow backup",
        "a failed backup",
        "no backup so far",
        "suspended backups",
        "another namespace",
    ],
)
def test_the_alerts_reach_the_team(tools, tmp_path, series, expected) -> None:
    tools.namespace = "team"
    objects = tools.render(podMonitor={"enabled": True}, backup={"enabled": True})
    (tmp_path / "rules.yml").write_text(yaml.safe_dump(objects["PrometheusRule/coord"]["spec"]))
    samples = [
        {"labels": f'{{alertname="{name}",severity="{severity}",namespace="team"}}', "value": 1}
        for name, severity in expected
    ]
    query = 'group by (alertname, severity, namespace) (ALERTS{alertstate="firing"})'
    test = {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": query, "eval_time": "100m", "exp_samples": samples}],
    }
    (tmp_path / "test.yml").write_text(yaml.safe_dump({"rule_files": ["rules.yml"], "tests": [test]}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yml"], check=True)
