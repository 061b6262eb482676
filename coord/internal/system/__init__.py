"""The differences between operating systems. Other modules call these functions, and do not ask which system
they run on.

Each module here is one subject. It lists its names, and imports them from `posix` or `windows`. Start with
docs/design/systems.md.
"""
