"""The checks of the Helm chart that do not need helm."""

from __future__ import annotations

import json
import re

import yaml

from tests.integration.deployment.helm.chart import CHART, CONTRIB

SCHEMA = json.loads((CHART / "values.schema.json").read_text())
VALUES = yaml.safe_load((CHART / "values.yaml").read_text())
TYPES = {"object": dict, "array": list, "string": str, "integer": int, "boolean": bool}


def settings(schema=SCHEMA, values=VALUES, prefix=""):
    """Yield the name, the schema and the default of each value. Groups must reject unknown keys."""
    assert schema["additionalProperties"] is False, prefix
    assert set(schema["required"]) <= set(values), prefix
    for key, default in values.items():
        rule = schema["properties"][key]
        if "$ref" in rule:
            rule = SCHEMA["definitions"][rule["$ref"].rpartition("/")[2]]
        if "required" in rule:
            yield from settings(rule, default, f"{prefix}{key}.")
        else:
            yield prefix + key, rule, default


def test_the_schema_describes_every_default() -> None:
    for name, rule, default in settings():
        assert type(default) is TYPES[rule["type"]], name
        assert default in rule.get("enum", [default]), name
        assert re.search(rule.get("pattern", ""), str(default)), name


def test_the_manual_lists_every_value() -> None:
    page = (CONTRIB.parent / "docs/reference/helm_values.md").read_text()
    assert [name for name, _, _ in settings() if f"`{name}`" not in page] == []


def test_the_chart_has_a_copy_of_the_alerts() -> None:
    original = (CONTRIB / "prometheus/alerts.yml").read_text()
    assert (CHART / "files/alerts.yml").read_text() == original, "copy the alerts into the chart"
