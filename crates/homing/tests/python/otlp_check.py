"""Checks OTLP/JSON export requests against OpenTelemetry's own Protobuf definitions.

Usage: otlp_check.py FILE, where FILE has one request on each line. Prints the spans' names.
"""

import base64
import json
import sys
from pathlib import Path

from google.protobuf.json_format import ParseDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)


def with_base64_ids(fields):
    """OTLP writes IDs in hex, where Protobuf's JSON has Base64."""
    for key in fields.keys() & {"traceId", "spanId", "parentSpanId"}:
        fields[key] = base64.b64encode(bytes.fromhex(fields[key])).decode()
    return fields


for line in Path(sys.argv[1]).read_text().splitlines():
    # An unknown field or a value of the wrong type is an error.
    request = ParseDict(json.loads(line, object_hook=with_base64_ids), ExportTraceServiceRequest())
    for span in request.resource_spans[0].scope_spans[0].spans:
        assert (len(span.trace_id), len(span.span_id)) == (16, 8), span
        assert 0 < span.start_time_unix_nano <= span.end_time_unix_nano, span
        print(span.name)
