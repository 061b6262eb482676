"""The base classes of the adapters: the attributes that select checks, and the programs that actors run.

`flavors` loads this file again for threads, so the restrictions in `adapters` apply here too.
"""

from contextlib import nullcontext
from types import MappingProxyType

import trio


class Adapter:
    """Operates one recipe for one actor. `options` override the arguments that it passes to the recipe."""

    recipe = ""
    """The name in `recipes.__all__`."""
    exemptions = ()
    """An `Exemption` for each rule that cannot apply to the recipe. Only one adapter declares them."""
    grants = False
    """Whether the body receives an object with the attribute `lost`."""
    registers = False
    """Whether the body receives an object with the attribute `present`."""
    waits = False
    """Whether `use` waits while a peer runs `occupy`, or until a peer runs `allow`."""
    needs_partner = False
    """Whether `use` waits until a peer runs `allow`, even on a new path."""
    stands_by = False
    """Whether waiting is the normal state, so that it is logged as information and not as a warning."""
    watches = False
    """Whether it has `watch`."""
    named = False
    """Whether it has the option `name`, and `count`."""
    resumes = False
    """Whether `use` can enter its body again at once after it was stopped."""
    divides_items = False
    """Whether it has the options `items` and `settle`, and runs one body for each item of its share."""
    picks = False
    """Whether the body receives an object whose `pick` returns a peer that runs `visit`."""
    has_timeout = False
    """Whether it has the option `timeout`."""
    has_layouts = False
    """Whether it has the option `layout`."""
    calls_function = False
    """Whether the body is a function that the recipe calls."""
    runs_once = False
    """Whether that function must not run again on another worker."""
    invalid = ()
    """Pairs of an option and a value that must be rejected."""
    sequences = ()
    """Pairs of an option and a valid sequence, which a check passes as an iterator."""
    churn_options = MappingProxyType({})
    """Options for the check with a peer that keeps restarting."""

    def __init__(self, api, zk, path, actor, options):
        self.api, self.zk, self.path, self.actor, self.options = api, zk, path, actor, options

    def pick(self, *names, **defaults):
        """Keyword arguments: `defaults`, and the options that override them or are among `names`."""
        return defaults | {key: value for key, value in self.options.items() if key in (*names, *defaults)}

    # -- what each adapter defines ----------------------------------------------------------------------

    def make(self):
        """Return the recipe object."""
        raise NotImplementedError  # abstract: it depends on the recipe, so each adapter defines it

    async def use(self):
        """Use the recipe, and call `body` inside its block or after its operation."""
        raise NotImplementedError  # abstract: it depends on the recipe, so each adapter defines it

    def watch(self):
        """Return a context manager for an iterator of states."""
        return self.make().watch()

    def shows_change(self, state):
        """Whether a state from `watch` reflects what `change` did."""
        return bool(state)

    # -- what peers do ------------------------------------------------------------------------------------

    async def occupy(self):
        """Make `use` wait, until this is cancelled and `allow` has run."""
        await self.use()

    async def allow(self):
        """Provide what `use` needs, such as an item to take."""

    async def pass_by(self):
        """Like `allow`, but only for those who are waiting now."""
        await self.allow()

    async def visit(self):
        """Take part until this is cancelled, as a process does between two crashes."""
        await self.use()

    async def change(self):
        """Change the state that `watch` reports."""
        await self.use()

    async def count(self):
        """Return the number of participants or results that other clients see."""

    async def count_children(self, path):
        stat = await self.zk.exists(path)
        return stat.num_children if stat else 0

    # -- programs that are the same for all recipes -------------------------------------------------------

    def record(self, handle):
        self.options.get("on_entry", lambda: None)()
        return self.actor.record(handle)

    async def body(self, handle):
        """Record the entry, and wait until the check lets the actor leave."""
        entry = self.record(handle)
        try:
            await entry.release.wait()
        finally:
            entry.running = False
        if "error" in self.options:
            raise self.options["error"]

    @property
    def function(self):
        return self.options.get("function", self.body)

    async def connect(self):
        async with self.api.connect(**self.pick("hosts", "timeout", "auth", "default_acl")) as zk:
            await self.body(zk)

    async def close_client(self):
        async with self.zk:
            pass

    async def construct(self):
        await self.body(self.make())

    async def use_as(self, actor):
        """Run `use` on an adapter that was created before its actor."""
        self.actor = actor
        await self.use()

    async def use_with_timeout(self):
        async with self.actor.timeout():
            await self.use()

    async def make_call(self):
        """Make the `WaitingCall` in the option `call`, and run the body with its result."""
        async with self.options["call"].target(self) as target:
            await self._make_call_on(target)

    async def make_call_after_a_pause(self):
        """Run the body when the call's target is ready, and again with the call's result or error."""
        async with self.options["call"].target(self) as target:
            await Adapter.body(self, None)  # an adapter's own body may need a grant
            try:
                await self._make_call_on(target)
            except Exception as error:
                await Adapter.body(self, error)

    async def _make_call_on(self, target):
        result = self.options["call"].make(self, target, *self.options["args"], **self.options["keywords"])
        if hasattr(type(result), "__aenter__") or hasattr(type(result), "__enter__"):
            async with result as handle:
                await self.body(handle)
        else:
            await self.body(await result)

    async def make_call_twice(self):
        """Make the call inside its own block, under the option `deadline` if there is one."""
        call, seconds = self.options["call"], self.options.get("deadline")
        async with (
            self.api.Lock(self.zk, f"{self.path}-outer"),
            call.make(self, self.make()),
            nullcontext() if seconds is None else self.actor.timeout(seconds),
        ):
            await self.make_call()

    async def follow(self):
        async with self.watch() as states:
            self.actor.record(states)
            while True:
                self.actor.states.append(self.shows_change(await anext(states)))

    async def follow_with_timeouts(self):
        async with self.watch() as states:
            self.actor.record(states)
            while not any(self.actor.states):
                async with self.actor.timeout():
                    self.actor.states.append(self.shows_change(await anext(states)))

    async def churn(self):
        while True:
            with trio.move_on_after(1):
                await self.visit()
            await trio.sleep(3)

    async def verify(self):
        """An operation that counts, such as a put, was applied at most once."""
        assert self.grants or await self.count() in (None, 0, 1)
        self.actor.record(None)

    async def answer_count(self):
        self.actor.record(await self.count())


class Holder(Adapter):
    """A recipe that gives out a grant."""

    grants = waits = resumes = True

    def acquire(self, recipe):
        """Threads enter a recipe and the result of its `acquire` through different code, so use both."""
        return recipe.acquire(**self.pick("timeout")) if "timeout" in self.options else recipe

    async def use(self):
        async with self.acquire(self.make()) as grant:
            await self.body(grant)
