"""An asyncio program that passes QuerySets to a constructor. Its arguments are a scenario and the hosts."""

import asyncio
import sys

import django
import pytest
from django.conf import settings
from django.db import Error, connection, transaction
from django.db.backends.signals import connection_created

from coord import aio

opened = []


def names():
    from django.contrib.contenttypes.models import ContentType

    return ContentType.objects.values_list("model", flat=True)


def open_connections():
    return [wrapper for wrapper in opened if wrapper.connection is not None]


async def items_of(rows):
    async with aio.connect(sys.argv[2]) as zk:
        return sorted(aio.Partitioner(zk, "/shards", rows).items)


def new_connection():
    connection.close()
    for _ in range(2):
        assert asyncio.run(items_of(names())) == ["order"]
        assert not open_connections()
    with pytest.raises(Error, match="missing"):
        asyncio.run(items_of(names().extra(where=["missing = 1"])))
    assert not open_connections()


def earlier_connection():
    """A connection from before the event loop keeps its state, and is replaced once it has broken."""
    earlier = connection.connection
    assert asyncio.run(items_of(names())) == ["order"]
    assert connection.connection is earlier
    earlier.close()
    with pytest.raises(Error, match="closed"):
        asyncio.run(items_of(names()))
    assert asyncio.run(items_of(names())) == ["order"]


def earlier_transaction():
    with transaction.atomic():
        names().create(app_label="shop", model="article")
        with pytest.raises(Error, match="missing"):
            asyncio.run(items_of(names().extra(where=["missing = 1"])))
        assert asyncio.run(items_of(names())) == ["article", "order"]
    assert names().count() == 2


if __name__ == "__main__":
    settings.configure(
        DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.sqlite"}},
        INSTALLED_APPS=["django.contrib.contenttypes"],
    )
    django.setup()
    connection_created.connect(lambda connection, **_: opened.append(connection), weak=False)
    with connection.schema_editor() as editor:
        editor.create_model(names().model)
    names().create(app_label="shop", model="order")
    globals()[sys.argv[1]]()
