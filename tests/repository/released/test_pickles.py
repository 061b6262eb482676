"""A pickle names the module of its class, so the exported Kafka classes stay in the modules of 0.11.0."""

import pickle

import pytest

import recipes

CLASSES = {
    "brokers": "BrokerRegistry Registration",
    "controller": "Controller",
    "controller_term": "Term",
    "follower_tracker": "FollowerTracker",
    "move_plans": "Move",
    "partition_grant": "PartitionGrant",
    "records": "BrokerInfo Listener PartitionState TopicPartition TopicRecord",
    "recovery_plans": "RecoveryPlan",
    "removals": "ReplicaRemoval",
    "reports": "ClusterReport PartitionReport",
    "topics": "Topics",
    "views": "Broker BrokerView TopicsView",
}


@pytest.mark.parametrize("module", CLASSES)
def test_a_pickle_finds_its_class(module):
    for name in CLASSES[module].split():
        pickled = f"ccoord.recipes.kafka.{module}\n{name}\n.".encode()
        assert pickle.loads(pickled) is getattr(recipes, name)
