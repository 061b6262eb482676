"""The builders of rebindable proxies. Each records how to construct a real object, and does so when called.

A forked child calls the builder again. A pickle contains the builder's fields (`coord.bridge.pickling`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from types import AsyncGeneratorType
from typing import Any

from coord import LazyClient
from coord.bridge.generator_task import GeneratorTask
from coord.bridge.portal import Portal
from coord.bridge.rebinding import Placement, PortalClient


@dataclass(slots=True, eq=False, repr=False)
class ClientBuilder:
    """Constructs the `PortalClient` of a lazy client."""

    client_class: type[PortalClient]
    template: LazyClient
    placement: Placement

    def __call__(self) -> object:
        return self.client_class(self.template, self.placement)


@dataclass(slots=True, eq=False, repr=False)
class RecipeBuilder:
    """Constructs a recipe of the trio class `original`, in the caller's thread."""

    factory: Any
    original: type
    args: Sequence[Any]
    kwargs: dict[str, Any]
    placements: frozenset[Placement]
    shared: tuple[tuple[Any, str], ...] = ()
    """The attributes that the recipe takes from another proxy's real object, each with that proxy."""

    def __call__(self) -> object:
        unwrap = self.factory.unwrap_lazily
        args = [unwrap(self.placements, arg) for arg in self.args]
        kwargs = {name: unwrap(self.placements, arg) for name, arg in self.kwargs.items()}
        recipe = self.original(*args, **kwargs)
        for owner, name in self.shared:
            setattr(recipe, name, getattr(owner._real, name))
        return recipe


@dataclass(slots=True, eq=False, repr=False)
class AttributeBuilder:
    """Reads an attribute of the class `original` from the real object of the proxy `owner`."""

    owner: Any
    name: str
    original: type

    def __call__(self) -> object:
        return real_for(self.owner._portal, getattr(self.owner._real, self.name))


def real_for(portal: Portal, value: object) -> object:
    """Return the object that a proxy for `value` forwards to."""
    return GeneratorTask(portal, value) if type(value) is AsyncGeneratorType else value
