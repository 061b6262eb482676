"""Lists the values that the Helm chart accepts, such as ``Helm value backup.storage.size``.

The chart's schema rejects unknown keys, so the upgrade of an installation fails if one of its keys is gone.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from tests.repository.released.python_interface import PACKAGE

SCHEMA = PACKAGE.parent / "contrib/helm/coord/values.schema.json"
"""This is the chart in the checkout of the imported coord. Releases before 0.6.0 have no chart."""


def chart_interface() -> Iterator[str]:
    if SCHEMA.exists():
        schema = json.loads(SCHEMA.read_text(encoding="utf-8"))
        yield from _values(schema, "", schema["definitions"])


def _values(schema: dict[str, Any], prefix: str, definitions: dict[str, Any]) -> Iterator[str]:
    """Yield each key that `schema` describes, and the choices of those that have a fixed set."""
    for name, value in schema.get("properties", {}).items():
        resolved = definitions[value["$ref"].removeprefix("#/definitions/")] if "$ref" in value else value
        key = prefix + name
        yield f"Helm value {key}"
        yield from (f"Helm value {key}={choice}" for choice in resolved.get("enum", ()))
        yield from _values(resolved, f"{key}.", definitions)
