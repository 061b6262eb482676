"""A Celery application for the prefork pool. The worker sends itself four tasks when it is ready."""

from celery import Celery
from celery.signals import worker_ready

from coord.blocking import LazyClient, with_lock
from tests.integration.frameworks.guarded.work import SERVER, charge

app = Celery("shop", broker="memory://", broker_transport_options={"polling_interval": 0.05})
zk = LazyClient(SERVER)
zk.exists("/")  # the main process is connected when it forks


@app.task
@with_lock(zk, "/orders/{order}")
def pay(order):
    return charge(order)


@worker_ready.connect
def send_tasks(**_):
    for _ in range(4):
        pay.delay(13)
