"""Migration from Apache ZooKeeper to coord, and the rollback. docs/design/takeover.md has the design.

Start with `local_standby` (``coord serve --take-over``). It reads ZooKeeper's data with `zookeeper_files` and
`replay`, and writes coord's with `coord_files`. `remote_standby` (``--from``) gets the data from ZooKeeper's
leader instead, through `learner` and `zookeeper_connections`. Before ZooKeeper stops, `preflight` and
`comparison` report what would keep coord from serving, or from treating clients as ZooKeeper does.
"""
