"""Benchmarks that compare coord with other implementations on the same machine.

Each package is a command, such as ``python -m benchmarks.server``:

- `server` compares throughput, latency, memory and failover with Apache ZooKeeper.
- `client` compares the client libraries with kazoo and aiozk.
- `recipes` compares locks, elections, barriers and queues with kazoo's, and a ``local:`` lock with filelock.
  `recipes.brokers` measures the broker registry with many partitions.
  `recipes.tenants` measures a gateway's limits with many tenants.
- `scale` measures large numbers of znodes, sessions, watches and members.
- `local` compares a lock on a ``local:`` server with file locks and Postgres locks.
- `report` generates the tables of the manual from the results in ``data/``.

`harness` has the code that they share. A "figure" is one measured number.
"""
