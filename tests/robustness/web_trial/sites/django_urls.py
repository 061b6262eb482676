"""The manual's Django view, and the generator of its Flask download in a Django response."""

import exports
from django.db import transaction
from django.http import HttpResponse, StreamingHttpResponse
from django.urls import path
from shop import views

from coord.blocking import RECIPE_ERRORS
from tests.robustness.web_trial.sites import instruments


@transaction.non_atomic_requests
def export(request, report):
    body = exports.rows(report)
    try:
        next(body)
    except RECIPE_ERRORS:
        return HttpResponse(status=503)
    return StreamingHttpResponse(body)


def careless(request, report):
    return StreamingHttpResponse(instruments.Unclosed(instruments.locked_rows(report)))


urlpatterns = [
    path("orders/<int:order_id>/pay", views.pay),
    path("exports/<int:report>", export),
    path("careless/<int:report>", careless),
]
