"""The benchmarks refuse a cold JVM, and accept a warm one."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator

import pytest

from benchmarks.harness.servers import Ensemble, Implementation, jvms_of
from benchmarks.harness.warm_up import COMPILER_SHARE_MAX, ColdJVMError, WarmUp, steady_load
from benchmarks.harness.wire import Connection, create
from coord import blocking

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the CPU time of threads comes from /proc")

PROGRAM = """
import sys, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

def work():
    end = time.thread_time() + 0.03
    while time.thread_time() < end:
        pass

compiler = ThreadPoolExecutor(1)
compiler.submit(Path("/proc/thread-self/comm").write_text, sys.argv[1]).result()
print(flush=True)
for line in sys.stdin:
    if line == "compile\\n":
        compiler.submit(work).result()
    work()
    print(flush=True)
"""


class FakeJVM(subprocess.Popen):
    """A process with a thread that is named like a JVM's compiler thread, and that works on request."""

    def __init__(self, thread_name="C2 CompilerThread0"):
        command = [sys.executable, "-c", PROGRAM, thread_name]
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.stdout.readline()
        self.run("serve")

    def run(self, work):
        print(work, file=self.stdin, flush=True)
        assert self.stdout.readline()


@pytest.fixture
def jvm() -> Iterator[FakeJVM]:
    with FakeJVM() as process:
        yield process


def repeat(repetitions, workload) -> int:
    return len([workload() for _ in repetitions])


def test_a_measurement_is_repeated_until_no_compilation_disturbs_it(jvm) -> None:
    warm_up = WarmUp([jvm])
    works = iter(["compile", "compile", "serve"])
    assert repeat(warm_up.until_valid(), lambda: jvm.run(next(works))) == 3
    (share,) = warm_up.shares
    assert share <= COMPILER_SHARE_MAX
    assert [figure.value for figure in warm_up.figures()] == [100 * share]


def test_one_jvm_that_keeps_compiling_is_refused(jvm) -> None:
    with FakeJVM() as idle:
        warm_up = WarmUp([idle, jvm], timeout=0)
        with pytest.raises(ColdJVMError, match="at most 5% of its CPU time, but they still used"):
            repeat(warm_up.until_valid(), lambda: jvm.run("compile"))
    assert warm_up.shares == []


@pytest.mark.slow
def test_a_pause_between_compilations_does_not_end_the_warm_up(jvm) -> None:
    works = iter(["serve"])
    with pytest.raises(ColdJVMError):
        repeat(WarmUp([jvm], timeout=0).until_settled(), lambda: jvm.run(next(works, "compile")))


def test_a_jvm_without_known_compiler_threads_is_refused() -> None:
    with FakeJVM("JIT Compilation") as jvm, pytest.raises(ColdJVMError, match="use a HotSpot JVM"):
        next(WarmUp([jvm]).until_valid())


def test_a_quick_run_accepts_a_cold_jvm_but_records_no_share(jvm) -> None:
    warm_up = WarmUp([jvm], quick=True)
    assert repeat(warm_up.until_valid(), lambda: jvm.run("compile")) == 1
    assert warm_up.shares == []
    assert "must not be published" in warm_up.summary()


@pytest.mark.java
def test_a_zookeeper_that_has_just_started_is_refused() -> None:
    with Ensemble.temporary(Implementation.ZOOKEEPER, 1) as ensemble:
        warm_up = WarmUp(jvms_of(ensemble.members), timeout=0)
        with pytest.raises(ColdJVMError, match="still used"):
            repeat(warm_up.until_valid(), lambda: steady_load(ensemble.addresses))


@pytest.mark.slow
@pytest.mark.parametrize(
    "implementation", [Implementation.COORD, pytest.param(Implementation.ZOOKEEPER, marks=pytest.mark.java)]
)
def test_a_repetition_finds_an_empty_tree(implementation) -> None:
    paths = ["/a", *(f"/a/{number}" for number in range(250)), "/a/7/b", "/a/7/b/c", "/d"]
    with Ensemble.temporary(implementation, 1) as ensemble:
        with Connection(ensemble.addresses[0]) as connection:
            connection.send([create(path) for path in paths])
            connection.replies(len(paths))
        ensemble.delete_all_znodes()
        steady_load(ensemble.addresses)
        with blocking.connect(ensemble.hosts) as zk:
            assert zk.children("/") == ["zookeeper"]


@pytest.mark.slow
def test_a_lone_client_uses_a_follower() -> None:
    with Ensemble.temporary(Implementation.COORD, 3) as ensemble:
        leader = ensemble.leader()
        ensemble.members.sort(key=lambda member: member is not leader)
        hosts = ensemble.followers_first().split(",")
    assert sorted(hosts) == sorted(ensemble.hosts.split(","))
    assert hosts[-1].endswith(f":{leader.port}")
