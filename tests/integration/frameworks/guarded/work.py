"""The work that the applications guard. It records its start and its end in the file `LOG`."""

import os
import time
from pathlib import Path

from tests.support.waiting import wait_until

SERVER = os.environ["COORD_SERVER"]
LOG = Path(os.environ["LOG"])


def charge(order):
    record(f"start {order}")
    wait_until(LOG.with_name("go").exists)
    time.sleep(0.01)  # the time in which an unguarded call would overlap
    record(f"end {order}")
    return "paid"


def record(event):
    with LOG.open("a") as log:
        log.write(f"{event} {os.getpid()}\n")
