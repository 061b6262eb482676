"""The cleanup process, which closes a program's sessions after its end (``end_with_process="always"``).

Start with `registration`, the part of each client. `process` starts the cleanup process, which runs `waiter`
and then `closer`. `layout` and `record` define what the two processes share. docs/design/cleanup_process.md
gives the reasons.
"""
