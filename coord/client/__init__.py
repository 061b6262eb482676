"""The trio client. `coord` exports its public names.

The modules in this directory are the API. Start with `client` (`connect` and `Client`), then read
`operations`, `watching` and `transaction`. `janitor` (background deletes), `compound_operations`,
`deletion_watch` and `cache_resumption` mainly serve the recipes. The API builds on four subpackages:

- `protocol` is the session's state machine, without I/O.
- `connection` connects that state machine to a server, and cancels code before its session can expire.
- `local` connects to the server of a data directory on this host (``local:``), and starts it on demand.
- `cleanup` closes the sessions of a program that has crashed, from another process.
"""
