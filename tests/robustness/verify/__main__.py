"""Run short versions of the deep checks, which takes about 45 minutes on two slow cores.

Synopsis::

    python -m tests.robustness.verify
    python -m tests.robustness.verify nemesis mutants

A check that fails or hangs does not stop the others. Each check's output is in ``build/verify/NAME.log``. The
exit status is 0 only if every chosen check has run and passed.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from tests.robustness.verify.checks import CHECKS
from tests.robustness.verify.runner import main

if __name__ == "__main__":
    root = Path(__file__).parents[3]
    os.chdir(root)
    os.environ["PYTHONPATH"] = str(root)  # the servers run this checkout, even if another one is installed
    sys.exit(main(CHECKS, Path("build/verify")))
