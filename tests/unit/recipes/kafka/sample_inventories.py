"""Builds the inventories of brokers' disks."""

from __future__ import annotations

import json

from coord.recipes.kafka.admin.inventories import InventoryReplica


def log(**fields):
    return InventoryReplica("orders", "A", 0, 3, 3, 10)._asdict() | fields


def inventory(number, logs, **fields):
    return json.dumps(
        {"version": 1, "cluster_id": "shop", "broker_id": number, "replicas": logs} | fields, indent=1
    ).encode()
