"""`coord topics`, which inspects and repairs a broker cluster through the methods of `Topics`.

`options` parses the subcommands, `commands` and `recover` run them, and `results` formats what they print.
"""
