"""Completes the settings of the manual's Django project."""

import os

from psycopg.conninfo import conninfo_to_dict
from shop.settings import COORD_SERVER, INSTALLED_APPS

__all__ = ["COORD_SERVER", "INSTALLED_APPS"]

_database = conninfo_to_dict(os.environ["DATABASE"])
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "HOST": _database["host"],
        "USER": _database["user"],
        "NAME": _database["dbname"],
        "ATOMIC_REQUESTS": True,
    }
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
ALLOWED_HOSTS = ["127.0.0.1"]
ROOT_URLCONF = "tests.robustness.web_trial.sites.django_urls"
LOGGING = {  # without DEBUG, Django would not print the tracebacks of views
    "version": 1,
    "disable_existing_loggers": False,
    "handlers": {"stderr": {"class": "logging.StreamHandler"}},
    "root": {"handlers": ["stderr"]},
}
