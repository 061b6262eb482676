"""What each migration adds to."""

from __future__ import annotations

from django.db import models


class Addition(models.Model):
    migration = models.IntegerField()
