"""A yard with taskflow: `post FIRST LAST` posts jobs that load ships, `conduct NAME` does them.

Jobs and their progress are in the ZooKeeper of `HOSTS`; the file `LOADED` gets the number of each ship.
"""

import os
import sys
from contextlib import closing

from taskflow import engines, task
from taskflow.conductors import backends as conductors
from taskflow.jobs import backends as boards
from taskflow.patterns import linear_flow
from taskflow.persistence import backends as stores
from taskflow.persistence import models

STORE = {"connection": "zookeeper", "hosts": os.environ["HOSTS"], "path": "/yard/store"}
BOARD = {"board": "zookeeper", "hosts": os.environ["HOSTS"], "path": "/yard/jobs"}


class Load(task.Task):
    def execute(self, ship):
        with open(os.environ["LOADED"], "a") as file:
            file.write(f"{ship}\n")


def load_ship(ship):
    return linear_flow.Flow("load").add(Load(inject={"ship": ship}))


def post(store, board, ship):
    book, flow = models.LogBook(f"ship-{ship}"), models.FlowDetail("load", f"ship-{ship}")
    book.add(flow)
    with closing(store.get_connection()) as connection:
        connection.save_logbook(book)
    engines.save_factory_details(flow, "taskflow_yard.load_ship", [ship], {}, backend=store)
    board.post(f"ship-{ship}", book=book, details={"flow_uuid": flow.uuid})


def main(what, *words):
    with closing(stores.fetch(STORE)) as store:
        with closing(store.get_connection()) as connection:
            connection.upgrade()
        with closing(boards.fetch(what, BOARD, persistence=store)) as board:
            board.connect()
            if what == "conduct":
                conductors.fetch("blocking", words[0], board, persistence=store).run()
                return
            for ship in range(*map(int, words)):
                post(store, board, ship)


if __name__ == "__main__":
    main(*sys.argv[1:])
