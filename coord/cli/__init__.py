"""The `coord` commands that talk to a server, with zkCli's names and options.

Start with `main`, which runs a command line. `command_line` and the command modules that it imports lazily
parse the arguments into a `Job`. `runner` runs the job in a new session, whereas `shell` runs it in a
persistent one. `output` prints the results.

The commands are in the packages `znodes`, `locks`, `timetables`, `queues`, `topics`, `views`, `servers` and
`bench`, and in the modules `subtree_commands` and `console_command`. The code that they share with the web
console is in `coord.tools`.
"""
