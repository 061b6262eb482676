"""The table of recipes and rules: which names are recipes, and which checks each one gets.

A *cell* is one recipe under one rule. `cases` lists the checks of a rule for every adapter. A cell without
any check must be among the `exemptions` of the recipe's adapter.
"""

from __future__ import annotations

import recipes
from tests.conformance import cleanup, limits, new_sessions, restarts  # noqa: F401  # they register checks
from tests.conformance.adapters import ADAPTERS
from tests.conformance.checks import CHECKS

NOT_RECIPES = {
    "layouts and codecs": "CURATOR CURATOR_LATCH KAZOO KAZOO_SHALLOW Kind Layout INT32 INT64 TEXT",
    "exceptions": """BadEntry BarrierBroken BarrierLost BrokerIdTaken ControllerMoved EndpointTaken GrantLost
        ItemLost LayoutConflict LeadershipLost LockLost MemberNameTaken NotLeader OutcomeUnknown PermitLost
        NotEnoughReplicas RateLimited RECIPE_ERRORS SemaphoreMismatch WrongCluster""",
    "objects that a recipe returns, which are checked with that recipe": """CacheEvents CachedTree Grant Item
        LiveConfig Membership PartitionGrant PartyChanges Registration Run ServiceChanges ServiceMember
        BarrierMember FollowerTracker Reservation Term TopicRouter""",
    "values that need no client": """Added Broker BrokerInfo BrokerView Contender Held JobStatus Listener
        Member Participant PendingItem QueueStatus
        PartitionState PartyView Removed RunRecord ServiceInstance TopicPartition TopicRecord
        ClusterReport Move PartitionReport Retry TopicsView Updated ReplicaRemoval RecoveryPlan
        assign znode_name NO_LEADER""",
    "decorators, which use a recipe that is checked": "with_lock with_lock_or_skip with_semaphore",
}
"""The other names in `recipes.__all__`, by kind."""

RECIPES = sorted(set(recipes.__all__) - {name for names in NOT_RECIPES.values() for name in names.split()})


def exempt_from(rule):
    """An exemption covers the whole recipe, and is not inherited by another recipe's adapter."""
    declared = ((adapter.recipe, vars(adapter).get("exemptions", ())) for adapter in ADAPTERS)
    return sorted(recipe for recipe, exemptions in declared for each in exemptions if each.rule is rule)


def cases(rule, flavor):
    """The pairs of a check and an adapter that make up a rule's column in one flavor."""
    checks = [check for check in CHECKS if check.rule is rule and flavor in check.flavors]
    return [(check, adapter) for check in checks for adapter in check.among if check.applies_to(adapter)]
