"""The bridge that makes the trio client and recipes available to threads and to asyncio.

`coord.blocking` and `coord.aio` contain no protocol or recipe code. The real objects live in a background
thread that runs trio, and programs use generated proxies that forward to them. Start with `portal`, then read
`proxy` and one of the two sides.

- `portal` runs the trio thread. `calls` and `fast_path` represent the calls into it.
- `block` is the trio task behind a `with` block, and `callback` waits for a user's function.
- `generator_task` is the trio task behind an async generator.
- `proxy` generates the proxy classes, `proxied_names` lists them, and `exports` creates them on first use.
- `grant_checks` lets a thread repeat the check of a grant without the trio thread.
- `iterables` reads a caller's iterables in the caller's thread.
- `docstrings` rewords the trio docstrings for each side.
- `rebinding` makes a `LazyClient` and its recipes work after a fork.
- `thread_side` and the other ``thread_*`` modules implement `coord.blocking`.
- `asyncio_side` and the other ``asyncio_*`` modules implement `coord.aio`.

Ctrl-C can raise an exception between almost any two bytecodes of the main thread, so the order of statements
in this package often matters.
"""
