"""coord leaves the process-wide state alone, except as docs/howto/threads_and_asyncio.md says."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conformance.adapters import ADAPTERS
from tests.conformance.flavors import FLAVORS
from tests.integration.local.local_servers import kill_servers
from tests.integration.process_state.recorder import READERS
from tests.support.waiting import WAIT_SECONDS

pytestmark = pytest.mark.slow

DELIBERATE_CHANGES = {
    "trio": {"import coord.testing": ["collector callbacks"]},
    "asyncio": {"import coord.aio": ["collector callbacks"]},
    "threads": {"import coord.blocking": ["collector callbacks"]},
}

DISTURBANCES = {
    "random": ["random.random()"],
    "signal handlers": ["signal.signal(signal.SIGTERM, print)"],
    "signal mask": ["signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR2])"],
    "wakeup descriptor": ["signal.set_wakeup_fd(os.open(os.devnull, os.O_WRONLY | os.O_NONBLOCK))"],
    "warning filters": ["warnings.simplefilter('ignore', UserWarning)"],
    "warning hook": ["logging.captureWarnings(True)"],
    "loggers": [
        "logging.basicConfig()",
        "logging.root.setLevel(logging.INFO)",
        "logging.getLogger('coord').addHandler(logging.NullHandler())",
        "logging.getLogger('coord.client').setLevel(logging.INFO)",
        "logging.getLogger('recipes').addFilter(bool)",
        "logging.getLogger('recipes').propagate = False",
        "logging.getLogger('recipes').__class__ = type('Other', (logging.Logger,), {})",
    ],
    "logger class": ["logging.setLoggerClass(logging.RootLogger)"],
    "record factory": ["logging.setLogRecordFactory(print)"],
    "log levels": ["logging.addLevelName(5, 'TRACE')", "logging.disable()"],
    "environment": ["os.environ['DISTURBANCE'] = '1'", "os.environ['DISTURBANCE'] = '2'"],
    "working directory": ["os.chdir('tests')"],
    "umask": ["os.umask(0o077)"],
    "collector settings": ["gc.disable()", "gc.set_threshold(12345)", "gc.set_debug(gc.DEBUG_UNCOLLECTABLE)"],
    "frozen objects": ["gc.freeze()"],
    "collector callbacks": ["gc.callbacks.append(slice)"],
    "exception hooks": [
        "sys.excepthook = print",
        "sys.unraisablehook = print",
        "threading.excepthook = print",
    ],
    "trace functions": ["sys.settrace(lambda *_: None)", "threading.settrace(print)"],
    "profile functions": ["sys.setprofile(slice)", "threading.setprofile(print)"],
    "asyncgen hooks": ["sys.set_asyncgen_hooks(print)"],
    "import hooks": [
        "sys.meta_path.append(sys.meta_path[0])",
        "sys.path_hooks.pop(0)",
        "sys.path.append('')",
    ],
    "switch interval": ["sys.setswitchinterval(0.1)"],
    "recursion limit": ["sys.setrecursionlimit(1234)"],
    "resource limits": ["resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))"],
    "start method": ["multiprocessing.get_start_method()"],  # this call fixes the default method
}
"""For each kind of state, statements that change it."""

DISTURBING_PROGRAM = """
import gc, json, logging, multiprocessing, os, random, resource, signal, sys, threading, warnings
from tests.integration.process_state.recorder import Recorder

recorder = Recorder()
for statement in sys.argv[1:]:
    exec(statement)
    recorder.record(statement)
print(json.dumps(recorder.changes))
"""


def changes_in_new_process(*arguments):
    process = subprocess.run(
        [sys.executable, *arguments],
        cwd=Path(__file__).parents[3],
        stdout=subprocess.PIPE,
        timeout=WAIT_SECONDS,
        check=True,
    )
    return json.loads(process.stdout)


def kinds_by_step(changes):
    return {step: list(kinds) for step, kinds in changes.items() if kinds}


@pytest.mark.parametrize("flavor", FLAVORS)
def test_coord_makes_only_the_deliberate_changes(flavor, tmp_path):
    try:
        changes = changes_in_new_process("-m", "tests.integration.process_state.program", flavor, tmp_path)
    finally:
        kill_servers(tmp_path)
    print(json.dumps({step: kinds for step, kinds in changes.items() if kinds}, indent=2))
    assert kinds_by_step(changes) == DELIBERATE_CHANGES[flavor]
    assert {f"{adapter.__name__} is in use" for adapter in ADAPTERS} <= changes.keys()


@pytest.mark.parametrize("kind", READERS)
def test_the_recorder_notices_a_change(kind):
    changes = changes_in_new_process("-c", DISTURBING_PROGRAM, *DISTURBANCES[kind])
    assert kinds_by_step(changes) == {statement: [kind] for statement in DISTURBANCES[kind]}
