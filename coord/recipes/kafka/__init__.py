"""Kafka-style cluster coordination in the znodes of Kafka 0.8 to 3.x: brokers, topics and a controller.

Start with `brokers`, and then read `controller` and `topics`. Each has a package for its internal work:
`broker_side`, `controller_side` and `admin`. These packages do not import each other.

A module that defines an exported class stays in this directory, because pickles name it:

- A broker gets a `partition_grant` and a `follower_tracker`. It watches `views` and `topic_views`.
- A producer has a `router`.
- The controller has a `controller_term`.
- An operator gets `reports`, `move_plans` and `recovery_plans`.

The other modules are shared:

- `records` and `removals` define the stored format, and `damage` checks it.
- `cluster_id` checks a broker's cluster, and `disks` records its disk.
- `topic_cache` copies the topics, and `partition_rules` has the algorithms for them.
- `batches` divides the writes, and `refusals` reports those that fail.
"""
