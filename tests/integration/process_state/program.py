"""Imports coord, uses it in one flavor, and prints as JSON what each step has changed in the process.

python -m tests.integration.process_state.program FLAVOR DIRECTORY
"""

import json
import sys
from importlib import import_module
from pathlib import Path

from tests.integration.process_state.recorder import Recorder

MODULES = {"trio": "coord.public_names", "asyncio": "coord.aio", "threads": "coord.blocking"}


def main(flavor, directory):
    recorder = Recorder()
    for module in ("coord", MODULES[flavor], "coord.recipes", "coord.testing"):
        import_module(module)
        recorder.record(f"import {module}")

    from tests.integration.process_state import steps  # it imports coord

    recorder.record("import the adapters")
    steps.use_main_thread(recorder, flavor, Path(directory))
    steps.use_recipes(recorder, flavor)
    steps.use_test_servers(recorder, flavor, Path(directory))
    print(json.dumps(recorder.changes))


if __name__ == "__main__":
    main(*sys.argv[1:])
