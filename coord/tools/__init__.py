"""The operations that the command line (`coord.cli`) and the web console (`coord.console`) share.

This package imports neither of them, nor click. A command here is an async function that takes a client or a
connection string, and reports to an `Output`. Start with `command_io`, which defines `Output`, and `results`.

- `subtrees` lists, deletes, exports and imports subtrees.
- `server_queries` and `server_table` report the status of servers.
- `recipe_search` finds recipes, and `status` has a line for each.
- `locks` lists and releases locks, `jobs` lists and controls scheduled jobs, and `brokers` lists brokers.
- `formats` has zkCli's text formats, and `tls` has the TLS settings of the running command.
"""
