"""The model checker's search. It visits all states of an ensemble breadth-first, so counterexamples are
minimal.

A state is a tuple of small numbers, which refer to the members' states in a `TransitionCache` and to a
`Budget`.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Iterator, Sequence
from math import inf
from typing import Any, Final, NamedTuple

from tests.robustness.exploration.client import Client
from tests.robustness.exploration.invariants import Guarantees, check_invariants
from tests.robustness.exploration.member import Member
from tests.robustness.exploration.replica_member import ReplicaMember
from tests.robustness.exploration.scenarios import Scenario
from tests.robustness.exploration.transitions import Event, Interner, TransitionCache
from tests.robustness.simulation.consensus_checker import Violation, require

BOOTSTRAP_STEPS_MAX: Final = 1000  # about forty are needed


class Budget(NamedTuple):
    """The events that may still be injected, and what the ensemble has guaranteed so far."""

    writes: int
    reads: int
    faults: int
    elections: int
    guarantees: Guarantees


State = tuple[int, ...]
"""The node number of each member and client, followed by the number of the `Budget`."""


class Step(NamedTuple):
    """An event at one member, or the events at the two members that take part in an election."""

    events: tuple[tuple[int, Event], ...]
    budget: int
    """The number of the next state's `Budget`, before new guarantees are added to it."""


class Outcome(NamedTuple):
    states: int
    steps: int
    """The length of the longest trace."""
    ended: bool
    """Whether all states were visited."""
    dead_ends: int = 0
    """The number of states that need another election, when the scenario allows no more."""
    failure: str | None = None
    trace: Sequence[str] = ()
    """The shortest trace to the failure."""


class Explorer:
    def __init__(self, scenario: Scenario) -> None:
        self.scenario = scenario
        self._all = range(scenario.members)
        self._everybody = range(scenario.members + bool(scenario.requests))
        self._cache = TransitionCache()
        self._budgets: Interner[Budget] = Interner()
        self._checked: dict[Any, Guarantees] = {}
        self.start = self._bootstrap()

    def _bootstrap(self) -> State:
        """Return the initial state: the last member leads, and one entry is committed."""
        scenario = self.scenario
        kind = ReplicaMember if scenario.requests or scenario.upgrade else Member
        fresh = [
            self._cache.add(kind(index + 1, scenario.configuration, early_commits=scenario.early_commits))
            for index in self._all
        ]
        clients = self._everybody[scenario.members :]
        fresh += [self._cache.add(Client(index + 1, scenario.requests)) for index in clients]
        state: State = (*fresh, self._budgets.number(Budget(int(kind is Member), 0, 0, 1, Guarantees())))
        state = self._with_leader(state)
        if scenario.upgrade:
            for index in self._all:
                state = self.play(state, Step(((index, ("upgrade",)),), state[-1]))
            state = self._with_leader(state)
        for index in self._all[:-1] if scenario.deserted else ():
            state = self.play(state, Step(((index, ("time_out",)),), state[-1]))
        if scenario.returning:
            state = self._leave_behind(state, scenario.returning - 1)
        guarantees = self._budgets[state[-1]].guarantees
        asked = Budget(scenario.writes, scenario.reads, scenario.faults, scenario.elections, guarantees)
        return (*state[:-1], self._budgets.number(asked))

    def _with_leader(self, state: State) -> State:
        """Return the state after the last member has won an election and all others have joined it."""
        state = self.play(state, self._election(state, self._all[-1], self._all[-2], state[-1]))
        for _ in range(BOOTSTRAP_STEPS_MAX):
            step = next(self.steps(state), None)
            if step is None or step.events[0][1] in (("ask",), ("raise_feature_level",)):
                break
            state = self.play(state, step)
        require(self._members_are_settled(state), "no ensemble is formed")
        return state

    def _leave_behind(self, state: State, absent: int) -> State:
        """Return the state after the other members have committed two writes without this one."""

        def play(index: int, *event: object) -> None:
            nonlocal state
            state = self.play(state, Step(((index, event),), state[-1]))

        def settle() -> None:
            while pending := [
                (index, event) for index in self._all for event in self._cache.events(state[index])
            ]:
                index, event = pending[0]
                play(index, *event)

        leader = self._all[-1]
        if absent == leader:
            play(leader, "propose", b"lost")
            play(leader, "written")
            for index in self._all:
                play(index, "time_out")
            leader = self._all[-2]
            state = self.play(state, self._election(state, leader, 0, state[-1]))
        else:
            play(absent, "time_out")
        settle()
        for payload in (b"first", b"second"):
            play(leader, "propose", payload)
            settle()
        return state

    # -- enabled steps ---------------------------------------------------------------------------------

    def steps(self, state: State) -> Iterator[Step]:
        budget = self._budgets[state[-1]]
        idle = True
        for step in self._spontaneous_steps(state, budget):
            idle = False
            yield step
        yield from self._injected_steps(state, budget)
        if idle and not self._is_settled(state):
            yield from self._timeout_steps(state)

    def _spontaneous_steps(self, state: State, budget: Budget) -> Iterator[Step]:
        cache, same = self._cache, state[-1]
        known = [cache.at(state[index]) for index in self._all]
        for index in self._everybody:
            for event in cache.events(state[index]):
                yield Step(((index, event),), same)
        for index in self._everybody[len(self._all) :]:
            if cache.at(state[index]).is_looking:
                for member in (candidate for candidate in self._all if known[candidate].serves):
                    number = cache.free_link(state[index], state[member], (index + 1, member + 1))
                    yield Step(((index, ("connect", member + 1, number)),), same)
        looking = [index for index in self._all if known[index].is_looking]
        for index in looking:
            for leader in self._all:
                if known[leader].leads:
                    yield Step((self._follow(state, index, leader),), same)
        if len(looking) > 1 and budget.elections:
            less = self._budgets.number(budget._replace(elections=budget.elections - 1))
            for leader in looking:
                for index in looking:
                    if index != leader and known[leader].may_lead and known[index].may_vote:
                        yield self._election(state, leader, index, less)
        for index in self._everybody[len(self._all) :]:
            if cache.at(state[index]).may_propose:
                yield Step(((index, ("ask",)),), same)
        if self.scenario.upgrade:
            for index in (candidate for candidate in self._all if known[candidate].leads):
                if cache.after(state[index], ("raise_feature_level",))[0] != state[index]:
                    yield Step(((index, ("raise_feature_level",)),), same)

    def _election(self, state: State, leader: int, index: int, budget: int) -> Step:
        """A leader without followers changes nothing, so it starts in one step with its first follower."""
        return Step(((leader, ("lead",)), self._follow(state, index, leader)), budget)

    def _follow(self, state: State, index: int, leader: int) -> tuple[int, Event]:
        number = self._cache.free_link(state[index], state[leader], (index + 1, leader + 1))
        return index, ("follow", leader + 1, number)

    def _injected_steps(self, state: State, budget: Budget) -> Iterator[Step]:
        """Yield the writes, reads and faults that the budget still allows."""
        if budget.writes:
            less = self._budgets.number(budget._replace(writes=budget.writes - 1))
            for index in self._all:
                if self._cache.at(state[index]).may_propose:
                    yield Step(((index, ("propose", b"%d" % budget.writes)),), less)
        if budget.reads:
            last = budget.guarantees.committed[-1][0]
            guarantees = budget.guarantees._replace(asked_at=last)
            less = self._budgets.number(budget._replace(reads=budget.reads - 1, guarantees=guarantees))
            for index in self._all:
                if self._cache.at(state[index]).may_propose:
                    yield Step(((index, ("read_all",)),), less)
        if budget.faults:
            less = self._budgets.number(budget._replace(faults=budget.faults - 1))
            for index in self._all:
                for event in self.scenario.fault(self._cache.at(state[index])):
                    yield Step(((index, event),), less)

    def _timeout_steps(self, state: State) -> Iterator[Step]:
        """No other step is enabled, so let time pass: a leader's tick sends something, or a member times
        out."""
        require(not self._members_are_settled(state), "a client waits forever")
        for index in self._all:
            if self._cache.at(state[index]).leads:
                tick = Step(((index, ("tick",)),), state[-1])
                if self.play(state, tick) != state:
                    yield tick
                    return
        known = [self._cache.at(state[index]) for index in self._all]
        leaders = {summary.settled[0] for summary in known}
        has_cause = len(leaders) > 1 or None in leaders or any(summary.hangs for summary in known)
        require(has_cause, "all follow one leader, and only a timeout helps")
        for index in self._all:
            if not self._cache.at(state[index]).is_looking:
                yield Step(((index, ("time_out",)),), state[-1])

    def _members_are_settled(self, state: State) -> bool:
        """Whether all members follow one leader, and everything is committed."""
        known = {self._cache.at(state[index]).settled for index in self._all}
        return len(known) == 1 and next(iter(known))[2]

    def _is_settled(self, state: State) -> bool:
        """Whether the members are settled, and the clients have received all replies."""
        clients = state[len(self._all) : -1]
        return self._members_are_settled(state) and all(
            self._cache.at(client).settled[2] for client in clients
        )

    # -- transitions -----------------------------------------------------------------------------------

    def play(self, state: State, step: Step) -> State:
        cache = self._cache
        after = [*state[:-1], step.budget]
        has_news = False
        for index, event in step.events:
            before = after[index]
            after[index], sent = cache.after(before, event)
            for to, parcel in sent:
                after[to - 1] = cache.arrive(after[to - 1], parcel)
            has_news = has_news or cache.at(after[index]).facts != cache.at(before).facts
        if has_news:
            self._check(after)
        return tuple(after)

    def _check(self, state: list[int]) -> None:
        cache, budget = self._cache, self._budgets[state[-1]]
        facts = tuple(cache.at(number).facts for number in state[:-1])
        guarantees = self._checked.get((facts, budget.guarantees))
        if guarantees is None:
            guarantees = check_invariants(
                budget.guarantees, [cache.facts[number] for number in facts], self.scenario.configuration
            )
            self._checked[facts, budget.guarantees] = guarantees
        if guarantees != budget.guarantees:
            state[-1] = self._budgets.number(budget._replace(guarantees=guarantees))

    # -- the search ------------------------------------------------------------------------------------

    def explore(self, seconds: float = inf) -> Outcome:
        """Search until all states are visited, `seconds` have passed, or an invariant is violated."""
        ends = time.monotonic() + seconds
        before: dict[State, State | None] = {self.start: None}
        level, length, dead_ends = [self.start], 0, 0
        while level:
            later = []
            for state in level:
                if time.monotonic() > ends:
                    return Outcome(len(before), length, False, dead_ends)
                step = None
                try:
                    for step in self.steps(state):
                        after = self.play(state, step)
                        if after not in before:
                            before[after] = state
                            later.append(after)
                    if step is None and not self._is_settled(state):
                        require(not self._budgets[state[-1]].elections, "nothing happens any more")
                        dead_ends += 1
                except Exception as error:
                    trace = [*self._trace(before, state), *([self._describe(step)] if step else [])]
                    failure = str(error) if isinstance(error, Violation) else repr(error)
                    return Outcome(len(before), length, False, dead_ends, failure, trace)
            level, length = later, length + bool(later)
        return Outcome(len(before), length, True, dead_ends)

    def _trace(self, before: dict[State, State | None], state: State) -> list[str]:
        """Return the steps from the initial state to `state`."""
        words = []
        while (earlier := before[state]) is not None:
            words.append(
                next(
                    self._describe(step) for step in self.steps(earlier) if self.play(earlier, step) == state
                )
            )
            state = earlier
        return words[::-1]

    def _describe(self, step: Step) -> str:
        return ", ".join(f"{index + 1} {self._cache.describe_event(event)}" for index, event in step.events)

    def replay(self, trace: Sequence[str]) -> Iterator[str]:
        """Take the steps of `trace`, and describe the members after each one."""
        state = self.start
        for words in trace:
            matching = [step for step in self.steps(state) if self._describe(step) == words]
            assert matching, f"this cannot happen here: {words}"
            state = self.play(state, matching[0])
            yield words
            yield from (f"        {self._cache.describe_state(node)}" for node in state[:-1])


def explore(scenario: Scenario, seconds: float) -> tuple[Outcome, float]:
    gc.set_threshold(100_000)  # otherwise the collector scans millions of states repeatedly
    began = time.monotonic()
    try:
        outcome = Explorer(scenario).explore(seconds)
    except Exception as error:
        outcome = Outcome(
            1, 0, False, failure=f"{type(error).__name__}: {error} (while the ensemble is formed)"
        )
    return outcome, time.monotonic() - began
