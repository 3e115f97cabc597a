"""Validates the OpenAPI document, then the recorded exchanges on standard input against it.

The input is a JSON array of objects with `method`, `path`, `request`, `status` and `response`.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import jsonschema
import openapi_spec_validator

Json = dict[str, Any]
DOCUMENT = Path(__file__).resolve().parents[2] / "spec/openapi/local.json"
JSON = "application/json"


def operation_of(document: Json, exchange: Json) -> Json:
    """Finds the operation that served an exchange."""
    method = exchange["method"].lower()
    return next(
        methods[method]
        for path, methods in document["paths"].items()
        if method in methods and re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", path), exchange["path"])
    )


def bodies(document: Json, operation: Json, exchange: Json) -> Iterator[tuple[str, Json]]:
    """Yields each JSON text of an exchange with the schema that it must match."""
    response, content = exchange["response"], operation["responses"]["200"]["content"]
    if exchange["request"]:
        yield exchange["request"], operation["requestBody"]["content"][JSON]["schema"]
    if exchange["status"] != 200:
        content = document["components"]["responses"]["Error"]["content"]
    if JSON in content:
        yield response, content[JSON]["schema"]
    elif "text/event-stream" in content:
        events = content["text/event-stream"]["x-events"]
        for name, data in re.findall(r"^event: (.*)\ndata: (.*)\n", response, re.MULTILINE):
            yield data, events.get(name) or events["*"]


def problems(document: Json, exchanges: list[Json]) -> Iterator[str]:
    """Yields every mismatch, including undocumented properties and unused operations."""
    for schema in document["components"]["schemas"].values():
        schema["unevaluatedProperties"] = False
    operations = [each for methods in document["paths"].values() for each in methods.values()]
    unused = {each["operationId"] for each in operations if "200" in each["responses"]}
    for exchange in exchanges:
        operation = operation_of(document, exchange)
        unused.discard(operation["operationId"])
        for text, schema in bodies(document, operation, exchange):
            validator = jsonschema.Draft202012Validator(
                {**schema, "components": document["components"]},
                format_checker=jsonschema.FormatChecker(),
            )
            for error in validator.iter_errors(json.loads(text)):
                yield f"{operation['operationId']} {error.json_path}: {error.message}"
    yield from (f"{name} was never called" for name in unused)


def main() -> None:
    """Exits with the list of problems, if there are any."""
    document = json.loads(DOCUMENT.read_text(encoding="utf-8"))
    openapi_spec_validator.validate(document)
    sys.exit("\n".join(sorted(set(problems(document, json.load(sys.stdin))))) or None)


if __name__ == "__main__":
    main()
