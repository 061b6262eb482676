"""A contender with coord for trio."""

from __future__ import annotations

from threading import Event
from types import SimpleNamespace

import coord
import recipes
from tests.robustness.recipe_soak.coord_rounds import ROUNDS
from tests.robustness.recipe_soak.order import Order
from tests.robustness.recipe_soak.until_terminated import run_trio
from tests.robustness.recipe_soak.visits import by_trio

NAMES = SimpleNamespace(**{name: getattr(one, name) for one in (coord, recipes) for name in one.__all__})


def run(order: Order, asked: Event) -> None:
    run_trio(lambda: ROUNDS[order.work](NAMES, by_trio, order, asked))
