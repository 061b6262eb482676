"""Runnable examples of coord, started with ``coord demo``.

Each module whose name does not start with an underscore is a demo. Start with `barriers` or `work_queue`,
which show one recipe each. The ``kazoo_`` demos show the same program written with kazoo and with coord.
`broker_cluster` is the default and the largest. `replicated_log` is a complete service that you can copy.
"""
