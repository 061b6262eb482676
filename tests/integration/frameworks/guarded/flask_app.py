"""A Flask application for ``gunicorn --preload``."""

from flask import Flask

from coord.blocking import LazyClient, with_lock
from tests.integration.frameworks.guarded.work import SERVER, charge

app = Flask(__name__)
zk = LazyClient(SERVER)
zk.exists("/")  # the master process is connected when it forks


@app.get("/pay/<int:order>")
@with_lock(zk, "/orders/{order}")
def pay(order):
    return charge(order)
