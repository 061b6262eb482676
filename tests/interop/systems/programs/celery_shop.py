"""A shop with Celery: `celery worker` runs its tasks, and as a program it orders them.

The broker is in `BROKER`, the file with the numbers that were packed in `PACKED`. Prints each number that was
ordered.
"""

import os
import sys

from celery import Celery

app = Celery("celery_shop", broker=os.environ["BROKER"])
app.conf.update(broker_connection_retry_on_startup=True, worker_hijack_root_logger=False)


@app.task
def pack(number: int) -> None:
    with open(os.environ["PACKED"], "a") as file:
        file.write(f"{number}\n")


if __name__ == "__main__":
    for number in range(int(sys.argv[1]), int(sys.argv[2])):
        pack.delay(number)
        print(number, flush=True)
