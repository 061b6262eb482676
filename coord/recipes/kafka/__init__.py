"""Kafka-style cluster coordination in the znodes of Kafka 0.8 to 3.x: brokers, topics and a controller.

Start with `brokers`, and then read `controller`. The modules serve four kinds of reader:

- A broker: `brokers` registers it, `cluster_id` checks its cluster, and `disks` records its disk.
  `leadership` and `partition_grant` let it lead partitions, and `cleanup` lets it discard replicas.
  `isr_queue`, `isr_changes` and `topic_records` change the in-sync replicas. `views` and `topic_views` are
  what it watches. `follower_tracker` and `replica_progress` track its followers and its high watermarks.
- The controller: `controller_term` elects it, and `controller` is its loop, which works on a `topic_cache`.
  `standby` keeps that cache between terms.
  `partition_rules` has its algorithms. `partition_leaders`, `reassignments`, `topic_deletion` and
  `controller_requests` do its work, in `batches`. `refusals`, `decision_log` and `partition_counts` report.
- An operator: `topics` and `operations` are the API. `inspection` makes the `reports`, with the `diagnoses`
  of offline partitions. `move_plans`, `leader_balance`, `plan_execution` and `pending_moves` move replicas,
  and `unclean_election` repairs a partition. `recovery` rebuilds lost metadata from `inventories`, as
  `recovery_plans` decides.
- The stored format: `records` and `removals` define it, `size_limits` bounds it, and `damage` checks it.
"""
