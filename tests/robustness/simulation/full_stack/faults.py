"""The kinds and rates of client faults, which are injected along with those of `simulation.faults`."""

from __future__ import annotations

from dataclasses import dataclass, fields
from functools import partial
from random import Random

from tests.robustness.simulation.faults import draw_rate


@dataclass(frozen=True, slots=True)
class ClientFaults:
    """Rates per tick of the ensemble."""

    hang_up: float
    reset_client: float
    cut_client: float
    cut_client_one_way: float
    pause_client: float
    abandon_session: float
    strand: float
    overtake: float
    pass_through: float
    move_during_write: float

    @classmethod
    def draw(cls, random: Random) -> ClientFaults:
        rate = partial(draw_rate, random)
        return cls(
            hang_up=rate(0.03),
            reset_client=rate(0.02),
            cut_client=rate(0.01),
            cut_client_one_way=rate(0.01),
            pause_client=rate(0.01),
            abandon_session=rate(0.005),
            strand=rate(0.01),
            overtake=rate(0.005),
            pass_through=rate(0.005),
            move_during_write=rate(0.01),
        )

    @classmethod
    def none(cls) -> ClientFaults:
        return cls(*(0.0 for _ in fields(cls)))
