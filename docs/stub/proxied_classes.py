"""Imports all classes that `proxied_names` lists, for the stub generator. The bridge itself does not."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Final

import coord
from coord import recipes
from coord.bridge.proxied_names import CLIENT_CLASSES, RECIPE_MODULES, RECIPE_OBJECT_MODULES


def _import_classes(modules: Mapping[str, str]) -> tuple[type, ...]:
    return tuple(getattr(import_module(module), name) for name, module in modules.items())


RECIPES: Final = _import_classes(RECIPE_MODULES)
RECIPE_OBJECTS: Final = _import_classes(RECIPE_OBJECT_MODULES)
PROXIED_CLASSES: Final = (*CLIENT_CLASSES, *RECIPES, *RECIPE_OBJECTS)

PUBLIC_NAMES: Final = {
    **{name: getattr(coord, name) for name in coord.__all__},
    **{name: getattr(recipes, name) for name in recipes.__all__},
}
