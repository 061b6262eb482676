from __future__ import annotations

from typing import Any, ClassVar

from django.db import migrations, models


def add_article(apps: Any, _: object) -> None:
    apps.get_model("shop_site", "Article").objects.create(price=1)


class Migration(migrations.Migration):
    operations: ClassVar = [
        migrations.CreateModel(
            "Article",
            [("id", models.BigAutoField(primary_key=True)), ("price", models.IntegerField())],
        ),
        migrations.RunPython(add_article),
    ]
