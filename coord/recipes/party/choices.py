"""The instances among which a `ServiceProvider` picks. Sans-I/O.

`Choices` are computed from two immutable values, and are valid only for those very objects. A change has to
replace one of them, so it cannot leave outdated choices behind.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from math import inf

from coord.recipes.party.discovery import ServiceInstance


@dataclass(frozen=True, eq=False)
class KnownInstances:
    """The registered instances, and those that are retained because an outage may have unregistered them."""

    registered: tuple[ServiceInstance, ...]
    retained: Mapping[str, ServiceInstance] = field(default_factory=dict)
    retained_until: float = -inf

    def at(self, now: float) -> Sequence[ServiceInstance]:
        """Return the instances to pick from, sorted by id."""
        if now >= self.retained_until:
            return self.registered
        by_id = {**self.retained, **_by_id(self.registered)}
        return [by_id[key] for key in sorted(by_id)]

    def with_registered(self, instances: tuple[ServiceInstance, ...], now: float) -> KnownInstances:
        """Return the state after the registered instances have changed to `instances`."""
        if now >= self.retained_until:
            return KnownInstances(instances)
        previous = _by_id(self.registered)
        retained = dict(self.retained)
        for instance in instances:
            if instance.id not in previous:  # it has returned, so its next departure is real
                retained.pop(instance.id, None)
            elif instance.id in retained:
                retained[instance.id] = instance
        return replace(self, registered=instances, retained=retained)

    def retaining_all(self, now: float) -> KnownInstances:
        """Return the state in which all current instances are retained indefinitely."""
        return replace(self, retained=_by_id(self.at(now)), retained_until=inf)


def _by_id(instances: Iterable[ServiceInstance]) -> dict[str, ServiceInstance]:
    return {instance.id: instance for instance in instances}


class Choices:
    """The enabled instances that are not avoided at `now`, or all enabled ones if each of them is avoided."""

    def __init__(self, known: KnownInstances, avoided_until: Mapping[str, float], now: float) -> None:
        self._known = known
        self._avoided_until = avoided_until
        expiries = known.retained_until, *avoided_until.values()
        self._valid_until = min((expiry for expiry in expiries if expiry > now), default=inf)
        enabled = [instance for instance in known.at(now) if instance.enabled]
        healthy = [instance for instance in enabled if avoided_until.get(instance.id, now) <= now]
        self.instances: Sequence[ServiceInstance] = healthy or enabled
        """Sorted by id."""
        self._ids = [instance.id for instance in self.instances]

    def are_valid_for(self, known: KnownInstances, avoided_until: Mapping[str, float], now: float) -> bool:
        return known is self._known and avoided_until is self._avoided_until and now < self._valid_until

    def after(self, last_id: str) -> ServiceInstance:
        """Return the instance with the next greater id, or else the first one."""
        position = bisect_right(self._ids, last_id)
        return self.instances[position % len(self.instances)]
