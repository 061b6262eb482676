"""The `Metric` type and its two text formats: the response to `mntr`, and Prometheus' format (version 0.0.4).

`mntr` follows ZooKeeper's default metrics provider. The Prometheus format follows ZooKeeper's
`PrometheusMetricsProvider`: names have no prefix, and counters do not end in ``_total``. Quantiles in that
format cover only the last few minutes, so that alerts notice a change. ZooKeeper has no histograms, so
coord's histograms follow Prometheus' naming conventions and are in seconds.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Mapping
from enum import Enum
from itertools import accumulate, islice
from typing import TYPE_CHECKING, Final, NamedTuple

from coord.replica.stats import Distribution

if TYPE_CHECKING:
    from coord.operating.monitoring.certificate_monitor import CertificateInUse

Value = int | float | Distribution


class MetricKind(Enum):
    GAUGE = "gauge"
    COUNTER = "counter"
    SUMMARY = "summary"


class Metric(NamedTuple):
    name: str
    kind: MetricKind
    help: str
    values: Mapping[str, Value]
    """The values by namespace (the first element of a path). The key "" stands for the whole server."""
    is_detailed: bool = False
    """Whether a summary shows further quantiles besides the median."""


def gauge(name: str, help: str, value: int | float) -> Metric:  # noqa: A002 - as Prometheus calls it
    return Metric(name, MetricKind.GAUGE, help, {"": value})


# -- mntr ----------------------------------------------------------------------------------------------

_MNTR_QUANTILES: Final = {"p50": 0.5, "p95": 0.95, "p99": 0.99, "p999": 0.999}


def mntr_text(texts: Mapping[str, str], metrics: Iterable[Metric]) -> str:
    """Return the response to `mntr`. `texts` are the non-numeric fields, which come first."""
    lines = [*texts.items(), *((name, java_number(number)) for name, number in mntr_numbers(metrics))]
    return "".join(f"zk_{name}\t{text}\n" for name, text in lines)


def mntr_numbers(metrics: Iterable[Metric]) -> Iterator[tuple[str, int | float]]:
    """Yield the name, without the prefix ``zk_``, and the value of each numeric `mntr` field."""
    for metric in metrics:
        for key, value in metric.values.items():
            # Collectors split lines at spaces, and Telegraf rejects a response with any invalid character.
            name = f"{re.sub(r'[^a-zA-Z0-9_.-]', '_', key)}_{metric.name}" if key else metric.name
            yield from _numbers(name, value, metric.is_detailed)


def _numbers(name: str, value: Value, is_detailed: bool) -> Iterator[tuple[str, int | float]]:
    """Yield the fields of one value: several for a summary, and otherwise one."""
    if not isinstance(value, Distribution):
        yield name, value
        return
    yield f"avg_{name}", value.average
    yield f"min_{name}", value.low
    yield f"max_{name}", value.high
    yield f"cnt_{name}", value.count
    yield f"sum_{name}", value.total
    if is_detailed:
        for prefix, fraction in _MNTR_QUANTILES.items():
            yield f"{prefix}_{name}", value.quantile(fraction) or 0


def java_number(value: int | float) -> str:
    """Format a number as ZooKeeper does, with at most four decimals."""
    return str(round(value, 4)) if isinstance(value, float) else str(value)


# -- Prometheus ----------------------------------------------------------------------------------------


CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
BUCKETS_MS: Final = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10_000)
CERTIFICATE_EXPIRY_METRIC: Final = "certificate_expiration_timestamp_seconds"
CRL_EXPIRY_METRIC: Final = "crl_expiration_timestamp_seconds"
CRL_LIFETIME_METRIC: Final = "crl_lifetime_seconds"
CERTIFICATES_MAX: Final = 200
_QUANTILES: Final = (0.5, 0.9, 0.99)
_MEDIAN: Final = (0.5,)


def prometheus_text(metrics: Iterable[Metric]) -> str:
    lines: list[str] = []
    for metric in metrics:
        lines += _heading(metric.name, metric.kind.value, metric.help)
        for key, value in metric.values.items():
            lines += _samples(metric, {"key": key} if key else {}, value)
    return "".join(f"{line}\n" for line in lines)


def histogram_text(name: str, description: str, times: Mapping[str, Distribution]) -> str:
    """Format histograms. `times` maps the label `kind` ("" for none) to durations in milliseconds."""
    lines = [*_heading(name, "histogram", description)]
    for kind, time in times.items():
        labels = {"kind": kind} if kind else {}
        buckets = [0] * (len(BUCKETS_MS) + 1)
        for ms, count in time.counts.items():
            buckets[bisect_right(BUCKETS_MS, ms)] += (
                count  # Durations are rounded down, so "4 ms" is below 5 ms.
            )
        for bound, count in zip(BUCKETS_MS, accumulate(buckets), strict=False):
            lines.append(f"{name}_bucket{_labels({**labels, 'le': str(bound / 1000)})} {count}")
        lines.append(f"{name}_bucket{_labels({**labels, 'le': '+Inf'})} {time.count}")
        lines.append(f"{name}_count{_labels(labels)} {time.count}")
        lines.append(f"{name}_sum{_labels(labels)} {time.total / 1000}")
    return "".join(f"{line}\n" for line in lines)


def certificates_text(certificates: Iterable[CertificateInUse]) -> str:
    """Format the expiry time of each certificate. Only the first `CERTIFICATES_MAX` are included."""
    without_crls = (entry for entry in certificates if entry.validity.kind == "certificate")
    times = {entry: entry.validity.not_after.timestamp() for entry in without_crls}
    return _validity_text(
        CERTIFICATE_EXPIRY_METRIC, "expiry time of a certificate, in seconds since 1970", times
    )


def tls_metric_texts(certificates: Collection[CertificateInUse]) -> dict[str, str]:
    """Return the text of each metric of certificates and revocation lists, by the metric's name."""
    crls = sorted(entry for entry in certificates if entry.validity.kind == "revocation list")
    # If a file has several lists of one CA, OpenSSL uses a valid one, so only the last to expire matters.
    latest = {(crl.validity.file, crl.validity.subject, crl.used_for): crl for crl in crls}.values()
    times = {crl: crl.validity.not_after.timestamp() for crl in latest}
    lifetimes = {crl: (crl.validity.not_after - crl.validity.not_before).total_seconds() for crl in latest}
    return {
        CERTIFICATE_EXPIRY_METRIC: certificates_text(certificates),
        CRL_EXPIRY_METRIC: _validity_text(
            CRL_EXPIRY_METRIC, "expiry time of a revocation list, in seconds since 1970", times
        ),
        CRL_LIFETIME_METRIC: _validity_text(
            CRL_LIFETIME_METRIC, "length of a revocation list's validity period, in seconds", lifetimes
        ),
    }


def _validity_text(name: str, description: str, values: Mapping[CertificateInUse, float]) -> str:
    lines = [*_heading(name, "gauge", description)] if values else []
    for (validity, used_for), value in islice(values.items(), CERTIFICATES_MAX):
        labels = {"file": str(validity.file), "subject": validity.subject, "used_for": used_for}
        lines.append(f"{name}{_labels(labels)} {value:.0f}")
    return "".join(f"{line}\n" for line in lines)


def _heading(name: str, kind: str, description: str) -> tuple[str, str]:
    description = description.replace("\\", r"\\").replace("\n", r"\n")
    return f"# HELP {name} {description}", f"# TYPE {name} {kind}"


def _samples(metric: Metric, labels: dict[str, str], value: Value) -> Iterator[str]:
    """Yield the lines of one value: several for a summary, and otherwise one."""
    name = metric.name
    if not isinstance(value, Distribution):
        yield f"{name}{_labels(labels)} {value}"
        return
    for fraction in _QUANTILES if metric.is_detailed else _MEDIAN:
        quantile = value.quantile(fraction, recent=True)
        shown = "NaN" if quantile is None else quantile
        yield f"{name}{_labels({**labels, 'quantile': str(fraction)})} {shown}"
    yield f"{name}_count{_labels(labels)} {value.count}"
    yield f"{name}_sum{_labels(labels)} {value.total}"


def _labels(labels: dict[str, str]) -> str:
    if not labels:
        return ""
    escapes = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})
    return "{" + ",".join(f'{name}="{value.translate(escapes)}"' for name, value in labels.items()) + "}"
