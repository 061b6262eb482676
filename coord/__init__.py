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
    from coord.public_names import *  # noqa: F403  it has `__all__`
    from coord.public_names import Acquisition as Acquisition  # for recipes
    from coord.public_names import ChildSelector as ChildSelector  # for recipes
    from coord.public_names import DeletionWatch as DeletionWatch  # for recipes
    from coord.public_names import Hosts as Hosts  # for plugins
    from coord.public_names import check_path as check_path  # for recipes
    from coord.public_names import connect_string as connect_string  # for plugins
    from coord.public_names import create_and_list as create_and_list  # for recipes
    from coord.public_names import filter_persistent as filter_persistent  # for recipes and commands
    from coord.public_names import first_children as first_children  # for recipes
    from coord.public_names import get_many as get_many  # for recipes and commands
    from coord.public_names import in_hex as in_hex  # for recipes and commands
    from coord.public_names import is_standalone as is_standalone  # for recipes
    from coord.public_names import is_valid as is_valid  # for recipes
    from coord.public_names import is_valid_name as is_valid_name  # for recipes
    from coord.public_names import owner_names as owner_names  # for recipes and commands
    from coord.public_names import read_many as read_many  # for recipes and commands
    from coord.public_names import read_or_watch as read_or_watch  # for recipes and commands
    from coord.public_names import select_children as select_children  # for recipes
    from coord.public_names import should_create_early as should_create_early  # for recipes
    from coord.public_names import siblings_at_deletion as siblings_at_deletion  # for recipes
    from coord.public_names import validation_error as validation_error  # for recipes


def __getattr__(name: str) -> Any:
    """Import the public names on first use. They need trio, which takes longer to import than all of ``coord
    --help`` takes to run."""
    if name.startswith("__") and name != "__all__":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module

    names = vars(import_module("coord.public_names"))
    if "__all__" in names:  # otherwise that module is still being imported, and needs a submodule
        globals().update({key: value for key, value in names.items() if key == "__all__" or key[:2] != "__"})
    if name not in globals():
        raise import_module("coord.usage_hints").missing_name_error(__name__, name, "coord.recipes")
    return globals()[name]


def __dir__() -> list[str]:
    return sorted({*globals(), *__getattr__("__all__")})
