"""Distributed locks, leader election and job scheduling, with a ZooKeeper-compatible server included.

This package exports the trio client. The recipes are in `coord.recipes`, which can also be imported as
`recipes`. Programs without trio use `coord.blocking` (threads) or `coord.aio` (asyncio), each of which has
both the client and the recipes.

Synopsis::

    import coord, trio


    async def main():
        async with coord.connect("127.0.0.1:2181") as zk:
            await zk.create("/hello", b"world")


    trio.run(main)
"""

from typing import TYPE_CHECKING, Any

from coord.version import __version__ as __version__

if TYPE_CHECKING:
    from coord import errors as errors
    from coord.public_names import *  # noqa: F403  it has `__all__`
    from coord.public_names import __all__ as __all__

if not TYPE_CHECKING:  # a type checker would accept every name

    def __getattr__(name: str) -> Any:
        """Import the public names on first use. They need trio, which takes longer to import than all of
        ``coord --help`` takes to run."""
        if name.startswith("__") and name != "__all__":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from importlib import import_module

        module = import_module("coord.public_names")
        if "__all__" in vars(module):  # otherwise that module is still being imported, and needs a submodule
            keys = [key for key in vars(module) if key == "__all__" or not key.startswith("__")]
            globals().update({key: getattr(module, key) for key in keys})  # `getattr` resolves a lazy import
        if name not in globals():
            hints = import_module("coord.internal.api.usage_hints")
            raise hints.missing_name_error(__name__, name, "coord.recipes")
        return globals()[name]

    def __dir__() -> list[str]:
        return sorted({*globals(), *__getattr__("__all__")})
