"""Each call of a callback runs in its own copy of the caller's `contextvars` context, in every flavor."""

from __future__ import annotations

import ast
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path

import pytest

from coord import blocking
from tests.conformance import adapters, callback_programs
from tests.conformance.flavors import FLAVORS, without_async
from tests.conformance.scene import Scene, open_world

PROGRAMS = {
    "election": "Election.run",
    "once": "Once.run",
    "timetable": "Timetable.add",
    "partitioner": "Partitioner.run",
    "queue": "Queue.run",
    "controller": "BrokerRegistry.run_controller",
    "partition_leader": "BrokerRegistry.run_leader",
    "cleanup": "BrokerRegistry.run_cleanup",
    "counter": "Counter.update",
    "parser": "watch_config",
    "config_condition": """LiveConfig.wait_value LiveConfig.eventual_values LiveConfig.wait_transition
        LiveConfig.transitions""",
    "cache_condition": "CachedTree.until",
    "lease_clock": "Lease.__init__ MultiLease.__init__",
    "timetable_clock": "Timetable.__init__",
    "decorator_path": "with_lock with_lock_or_skip with_semaphore",
    "loss_listener": "",
}
"""For each program, the methods that call their callbacks through the code that the program runs."""

NEED_CONTROLLER = ("partition_leader", "cleanup")

tenant = ContextVar("tenant", default="nobody")


@pytest.fixture(scope="module")
def world():
    with open_world() as world:
        yield world


class Probe:
    """Records the value of `tenant` in a callback and in its caller."""

    def __init__(self):
        self.in_callbacks = []
        self.in_caller = None

    def __call__(self):
        self.in_callbacks.append(tenant.get())
        tenant.set("callback")
        return len(self.in_callbacks)

    @contextmanager
    def as_caller(self):
        tenant.set("caller")
        try:
            yield
        finally:
            self.in_caller = tenant.get()


def start(scene, name, probe):
    flavor = scene.flavor
    arguments = (flavor.api, scene.client.zk, scene.path, probe, scene.world.now)

    async def run_async(actor):
        with probe.as_caller():
            await getattr(callback_programs.Programs(*arguments), name)()

    def run_in_thread(actor):
        source = Path(callback_programs.__file__).read_text(encoding="utf-8")
        namespace = {}
        exec(compile(without_async(source), callback_programs.__file__, "exec"), namespace)
        with probe.as_caller():
            getattr(namespace["Programs"](*arguments), name)()

    scene.actors.append(flavor.Actor(flavor, run_in_thread if flavor.name == "threads" else run_async))
    return scene.actors[-1]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "flavor"),
    [
        (name, flavor)
        for flavor in FLAVORS
        for name in PROGRAMS
        if name != "loss_listener" or flavor == "threads"
    ],
)
def test_each_call_has_its_own_copy_of_the_context(world, name, flavor):
    probe = Probe()
    with Scene(world, adapters.PartitionLeader, flavor) as scene:
        if name in NEED_CONTROLLER:
            scene.peer("allow")
        actor = start(scene, name, probe)
        scene.run_until(lambda: len(probe.in_callbacks) >= 2 or actor.error, "two calls of the callback")
        assert actor.error is None
    assert set(probe.in_callbacks) == {"caller"}
    assert probe.in_caller == "caller"


def test_every_method_that_takes_a_callback_has_a_program():
    stub = ast.parse(Path(blocking.__file__).with_suffix(".pyi").read_text(encoding="utf-8"))
    classes = [node for node in stub.body if isinstance(node, ast.ClassDef) and not node.name.startswith("_")]
    scopes = {"": stub.body} | {f"{node.name}.": node.body for node in classes}
    with_callbacks = {
        prefix + function.name
        for prefix, body in scopes.items()
        for function in body
        if isinstance(function, ast.FunctionDef) and takes_callback(function)
    }
    assert with_callbacks == set(" ".join(PROGRAMS.values()).split())


def takes_callback(function):
    """Whether the function has a callback other than `on_lost`, which all recipes handle in one place."""
    parameters = [*function.args.args, *function.args.kwonlyargs]
    annotations = [
        ast.unparse(parameter.annotation)
        for parameter in parameters
        if parameter.annotation and parameter.arg != "on_lost"
    ]
    return any("Callable" in annotation or "Worker" in annotation for annotation in annotations)
