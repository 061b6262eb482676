"""The table of recipes and rules: which names are recipes, and which cells cannot apply.

A *cell* is one recipe under one rule. `cases` lists the checks of a rule for every adapter. A cell without
any check must be in `NOT_APPLICABLE`, with the reason.
"""

from __future__ import annotations

import recipes
from tests.conformance import cleanup, limits, new_sessions, restarts  # noqa: F401  # they register checks
from tests.conformance.checks import CHECKS, Rule

NOT_RECIPES = {
    "layouts and codecs": "CURATOR CURATOR_LATCH KAZOO KAZOO_SHALLOW Kind Layout INT32 INT64 TEXT",
    "exceptions": """BadEntry BarrierBroken BarrierLost BrokerIdTaken ControllerMoved EndpointTaken GrantLost
        ItemLost LayoutConflict LeadershipLost LockLost MemberNameTaken NotLeader OutcomeUnknown PermitLost
        NotEnoughReplicas RECIPE_ERRORS SemaphoreMismatch WrongCluster""",
    "objects that a recipe returns, which are checked with that recipe": """CacheEvents CachedTree Grant Item
        LiveConfig Membership PartitionGrant PartyChanges Registration Run ServiceChanges ServiceMember
        BarrierMember FollowerTracker Term""",
    "values that need no client": """Added Broker BrokerInfo BrokerView Contender Held JobStatus Listener
        Member Participant PendingItem QueueStatus
        PartitionState PartyView Removed RunRecord ServiceInstance TopicPartition TopicRecord
        ClusterReport Move PartitionReport Retry TopicsView Updated ReplicaRemoval RecoveryPlan
        assign znode_name""",
    "decorators, which use a recipe that is checked": "with_lock with_lock_or_skip with_semaphore",
}
"""The other names in `recipes.__all__`, by kind."""

RECIPES = sorted(set(recipes.__all__) - {name for names in NOT_RECIPES.values() for name in names.split()})

WITHOUT_CLIENT_STATE = {
    "Each call reads the stored lease, and the object remembers nothing between calls.": "Lease MultiLease",
}

NOT_APPLICABLE = {
    Rule.GRANTS: {
        "It gives out nothing that excludes others.": """Barrier Cache Counter Discovery Party
            EphemeralNode ServiceProvider Topics watch_config""",
        "A permit is consumed when it is granted, so it cannot be lost.": "RateLimiter",
        "A lease ends at a time of day, and does not depend on a session or a block.": "Lease MultiLease",
    },
    Rule.REPLACEMENT: WITHOUT_CLIENT_STATE,
    Rule.REFUSAL: WITHOUT_CLIENT_STATE,
    Rule.RESTART: {
        "It has no participants.": "Barrier Cache Counter ServiceProvider Topics watch_config",
        "It does not count its participants. A restarted one waits until its old grant has expired.": """
            ContenderQueue Controller Election Lock MultiLock Once Queue RateLimiter ReadWriteLock Semaphore
            Timetable""",
        "Its members have no names. A restarted one waits for the next group.": "CyclicBarrier",
    },
    Rule.LIMITS: {
        "It has no limit that a program chooses.": """Barrier BrokerRegistry Cache ContenderQueue Controller
            Counter Discovery DoubleBarrier Election EphemeralNode Lease Lock MultiLock Once Partitioner Party
            ReadWriteLock ServiceProvider Topics watch_config""",
    },
    Rule.LAYOUTS: {
        "It reads any znodes, and has no layout.": "Cache watch_config",
        "Its caller chooses the name of its znode.": "EphemeralNode",
        "kazoo and Curator have no such recipe.": """BrokerRegistry Controller Once RateLimiter Timetable
            Topics""",
    },
    Rule.CONVENTIONS: {
        "None of its calls waits for a resource. `waiting_calls.OTHER_CALLS` has the reason for each.": """
            Counter Discovery EphemeralNode Partitioner Party ServiceProvider Timetable""",
        "Its waiting calls need a controller, so they are checked with `Controller`.": "BrokerRegistry",
    },
}
"""For each rule, the reasons why it cannot apply, and the recipes that each reason covers."""


def exempt_from(rule):
    return sorted(name for names in NOT_APPLICABLE.get(rule, {}).values() for name in names.split())


def cases(rule, flavor):
    """The pairs of a check and an adapter that make up a rule's column in one flavor."""
    checks = [check for check in CHECKS if check.rule is rule and flavor in check.flavors]
    return [(check, adapter) for check in checks for adapter in check.among if check.applies_to(adapter)]
