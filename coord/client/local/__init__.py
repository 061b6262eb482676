"""Support for ``local:`` connection strings. Start with `local_server`; `launcher` starts a server."""
