"""The public names of `coord.recipes` that are imported on first use.

The exceptions are not among them. An `except` clause is first evaluated when something has gone wrong, and an
import may fail then, too.
"""

from __future__ import annotations

from typing import Any, Final

from coord.internal.guest.lazy_imports import import_on_first_use

NAMES_BY_MODULE: Final = {
    "coord.recipes.barrier": "Barrier",
    "coord.recipes.base.contender_names": "CURATOR CURATOR_LATCH KAZOO KAZOO_SHALLOW Kind Layout",
    "coord.recipes.base.contender_queue": "Contender",
    "coord.recipes.base.participants": "Participant",
    "coord.recipes.base.grant": "Grant",
    "coord.recipes.caches.cache": "Cache CachedTree CacheEvents",
    "coord.recipes.caches.tree": "Added Removed Updated",
    "coord.recipes.config": "LiveConfig watch_config",
    "coord.recipes.counter": "INT32 INT64 TEXT Counter",
    "coord.recipes.cyclic_barrier.member": "BarrierMember",
    "coord.recipes.cyclic_barrier.recipe": "CyclicBarrier",
    "coord.recipes.decorators": "with_lock with_lock_or_skip with_semaphore",
    "coord.recipes.double_barrier": "DoubleBarrier",
    "coord.recipes.election": "Election",
    "coord.recipes.kafka.brokers": "BrokerRegistry Registration",
    "coord.recipes.kafka.controller": "Controller",
    "coord.recipes.kafka.controller_term": "Term",
    "coord.recipes.kafka.follower_tracker": "FollowerTracker",
    "coord.recipes.kafka.move_plans": "Move",
    "coord.recipes.kafka.partition_grant": "PartitionGrant",
    "coord.recipes.kafka.partition_rules": "assign",
    "coord.recipes.kafka.records": "NO_LEADER BrokerInfo Listener PartitionState TopicPartition TopicRecord",
    "coord.recipes.kafka.recovery_plans": "RecoveryPlan",
    "coord.recipes.kafka.removals": "ReplicaRemoval",
    "coord.recipes.kafka.reports": "ClusterReport PartitionReport",
    "coord.recipes.kafka.router": "TopicRouter",
    "coord.recipes.kafka.topics": "Topics",
    "coord.recipes.kafka.views": "Broker BrokerView TopicsView",
    "coord.recipes.lease": "Held Lease MultiLease",
    "coord.recipes.lock": "Lock MultiLock",
    "coord.recipes.once.once": "Once",
    "coord.recipes.partitioner": "Partitioner",
    "coord.recipes.party.discovery": "Discovery ServiceChanges ServiceInstance ServiceMember",
    "coord.recipes.party.layout": "Member PartyView",
    "coord.recipes.party.party": "Membership Party PartyChanges",
    "coord.recipes.party.provider": "ServiceProvider",
    "coord.recipes.primitives": "ContenderQueue EphemeralNode",
    "coord.recipes.queues.item": "Item",
    "coord.recipes.queues.pending": "PendingItem",
    "coord.recipes.queues.queue": "Queue",
    "coord.recipes.queues.status": "QueueStatus",
    "coord.recipes.rate_limiter": "MultiRateLimiter RateLimiter Reservation",
    "coord.recipes.read_write_lock": "ReadWriteLock",
    "coord.recipes.semaphore.semaphore": "Semaphore",
    "coord.recipes.timetables.layout": "RunRecord",
    "coord.recipes.timetables.run": "Run",
    "coord.recipes.timetables.timetable": "JobStatus Timetable",
    "coord.client.retry": "Retry",
    "coord.recipes.base.znode_names": "znode_name",
}

MODULES: Final = {name: module for module, names in NAMES_BY_MODULE.items() for name in names.split()}


def load(name: str) -> Any:
    """Return the value of `name` from the module that defines it."""
    return getattr(import_on_first_use(MODULES[name]), name)
