"""Small internal modules that every package may import. They are not part of the public API.

None of them knows about znodes, sessions or jobs, and each can be read on its own. They import only each
other, `coord.errors`, `coord.limits` and `coord.version`. This file imports nothing, so that a program loads
only the modules that it uses.
"""
