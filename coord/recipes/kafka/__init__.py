"""Kafka-style cluster coordination in the znodes of Kafka 0.8 to 3.x: brokers, topics and a controller.

Start with `brokers`, and then read `controller`. `records` has the stored format, and `partition_rules` the
algorithms for replica assignment and leader election. `topic_cache` follows the topics for every reader.
"""
