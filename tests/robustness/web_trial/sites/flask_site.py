"""The Flask programs of the manual. This module is also gunicorn's configuration."""

import exports

from tests.robustness.web_trial.sites import instruments


@exports.app.get("/careless/<int:report>")
def careless(report):
    return instruments.Unclosed(instruments.locked_rows(report))


def post_worker_init(worker):
    instruments.start_worker()


application = instruments.with_journal(exports.app)
