"""What a registered broker does. Start with `leadership`.

`leadership` lets a broker lead partitions, and `cleanup` lets it discard replicas. `isr_queue`, `isr_changes`
and `topic_records` change the in-sync replicas. `replica_progress` computes the high watermarks.
"""
