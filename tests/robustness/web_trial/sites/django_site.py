"""The manual's Django project. Each worker imports this module, and the page configures gunicorn."""

from django.core.wsgi import get_wsgi_application
from django.urls import resolve

from tests.robustness.web_trial.sites import instruments

application = instruments.with_journal(get_wsgi_application())
resolve("/orders/1/pay")  # imports the views
instruments.start_worker()
