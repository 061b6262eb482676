"""The example of the page on observability creates the spans that its comments name."""

from __future__ import annotations

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from coord.testing import ServerHandle
from tests.repository.docs.documents import ROOT, blocks


@pytest.mark.slow
def test_the_example_creates_its_spans(coord_server: ServerHandle) -> None:
    page = (ROOT / "docs" / "howto" / "observability.md").read_text(encoding="utf-8")
    [example] = [block.text for block in blocks(page) if block.language == "python"]
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))

    code = example.replace("127.0.0.1:2181", coord_server.connect_string)
    exec(code.replace("OpenTelemetry()", "OpenTelemetry(provider)"), {"provider": provider})

    spans = [(span.name, (span.attributes or {}).get("coord.path")) for span in exporter.get_finished_spans()]
    expected = [("wait Lock", "/jobs/nightly"), ("exists", "/report"), ("hold Lock", "/jobs/nightly")]
    assert [span for span in spans if span in expected] == expected
