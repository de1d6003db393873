"""A collector of spans, which decodes them with OpenTelemetry's own schema package."""

import gzip
import http.server
import threading
import types

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span, Status

from .ports import free_port
from .waiting import wait


def values(attributes):
    return {each.key: getattr(each.value, each.value.WhichOneof("value")) for each in attributes}


class Collector:
    """It responds with `status`, and keeps the spans that it has accepted. While `is_awake` is cleared, it does not respond."""

    def __init__(self):
        self.spans, self.bodies, self.headers, self.status = [], [], [], 200
        self.is_awake = threading.Event()
        self.is_awake.set()
        port = free_port()
        self.environment = {"OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{port}", "OTEL_BSP_SCHEDULE_DELAY": "20"}
        collector = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                body = self.rfile.read(int(self.headers["Content-Length"]))
                collector.headers.append(self.headers)
                collector.is_awake.wait()
                is_otlp = (self.path, self.headers["Content-Type"]) == ("/v1/traces", "application/x-protobuf")
                status = collector.status if is_otlp else 404
                if status == 200:
                    collector.accept(gzip.decompress(body) if self.headers["Content-Encoding"] == "gzip" else body)
                self.send_response(status)
                self.send_header("Content-Length", "0")
                self.end_headers()

            def log_message(self, *arguments):
                pass

        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *error):
        self.is_awake.set()
        self.server.shutdown()
        self.server.server_close()

    def accept(self, body):
        request = ExportTraceServiceRequest.FromString(body)
        size = request.ByteSize()
        request.DiscardUnknownFields()
        assert request.ByteSize() == size, "OpenTelemetry's schema lacks some of the fields"
        self.bodies.append(body)
        for process in request.resource_spans:
            for span in (span for scope in process.scope_spans for span in scope.spans):
                assert (len(span.trace_id), len(span.span_id)) == (
                    16,
                    8,
                ) and 0 < span.start_time_unix_nano <= span.end_time_unix_nano
                self.spans.append(
                    types.SimpleNamespace(
                        name=span.name,
                        kind=Span.SpanKind.Name(span.kind).removeprefix("SPAN_KIND_").lower(),
                        trace=span.trace_id.hex(),
                        id=span.span_id.hex(),
                        parent=span.parent_span_id.hex(),
                        attributes=values(span.attributes),
                        resource=values(process.resource.attributes),
                        has_failed=span.status.code == Status.STATUS_CODE_ERROR,
                    )
                )

    def of(self, traceparent, count):
        """The spans of a trace, once there are at least `count`."""
        __tracebackhide__ = True

        def spans():
            return [span for span in self.spans if span.trace == traceparent.split("-")[1]]

        wait(f"{count} spans", lambda: len(spans()) >= count)
        return spans()
