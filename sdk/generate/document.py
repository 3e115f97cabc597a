"""Reduces the local API's OpenAPI document to what a generator of models needs."""

import json
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Literal

Schema = dict[str, Any]
Kind = Literal[
    "string", "time", "integer", "number", "boolean", "any", "list", "map", "enum", "model"
]


@dataclass(frozen=True)
class Type:
    """The type of a field. Enums and models have a `name`; lists and maps have an `item`."""

    kind: Kind
    name: str = ""
    item: Type | None = None
    nullable: bool = False
    format: str = ""


@dataclass(frozen=True)
class Field:
    """A JSON property. One that is not `required` may be absent, and then means `default`."""

    name: str
    doc: str
    type: Type
    required: bool
    default: Any = None


@dataclass(frozen=True)
class Model:
    """A JSON object. `tag` is the constant in its `schema` property, which `fields` omits.

    A tagged union becomes one model with the fields of all its variants.
    """

    name: str
    doc: str
    fields: tuple[Field, ...]
    tag: str | None
    in_requests: bool
    in_responses: bool


@dataclass(frozen=True)
class Enum:
    """A string with known values, each with its description. Newer daemons may add values."""

    name: str
    doc: str
    values: dict[str, str]


@dataclass(frozen=True)
class ErrorCode:
    """An entry of the error catalogue."""

    code: str
    meaning: str
    exit: int
    http_status: int
    retryable: bool


@dataclass(frozen=True)
class Operation:
    """A request. One that upgrades its connection, or whose events never end, has no `result`."""

    name: str
    doc: str
    method: str
    path: str
    parameters: tuple[Field, ...]
    body: Type | None
    result: Type | None
    events: dict[str, Type]


@dataclass(frozen=True)
class Api:
    """The models and enums, sorted by name, the error catalogue and the operations."""

    models: tuple[Model, ...]
    enums: tuple[Enum, ...]
    errors: tuple[ErrorCode, ...]
    operations: tuple[Operation, ...]


def read(path: Path) -> Api:
    """Reads the OpenAPI document at `path`."""
    document = json.loads(path.read_text(encoding="utf-8"))
    schemas: dict[str, Schema] = document["components"]["schemas"]
    operations = [each for methods in document["paths"].values() for each in methods.values()]
    sent = _reachable([each.get("requestBody") for each in operations], schemas)
    responses = [each["responses"] for each in operations] + [document["components"]["responses"]]
    received = _reachable(responses, schemas)
    models, enums = [], []
    for name, schema in sorted(schemas.items()):
        if values := _values(schema):
            enums.append(Enum(name, _doc(schema), values))
            continue
        tag = schema.get("properties", {}).get("schema", {}).get("const")
        fields = _fields(schema, schemas)
        models.append(Model(name, _doc(schema), fields, tag, name in sent, name in received))
    errors = tuple(ErrorCode(**entry) for entry in document["x-error-codes"])
    requests = tuple(
        _operation(method, route, each, schemas)
        for route, methods in document["paths"].items()
        for method, each in methods.items()
    )
    return Api(tuple(models), tuple(enums), errors, requests)


def _operation(method: str, path: str, operation: Schema, schemas: dict[str, Schema]) -> Operation:
    request = _content(operation.get("requestBody", {}))
    response = _content(operation["responses"].get("200", {}))
    events = response.get("x-events", {})
    result = events.get("done") if events else response.get("schema")
    return Operation(
        name=operation["operationId"],
        doc=operation["summary"],
        method=method.upper(),
        path=path,
        parameters=tuple(
            Field(each["name"], _doc(each), _type(each["schema"], schemas), each["required"])
            for each in operation.get("parameters", [])
            if each["in"] != "header"
        ),
        body=_type(request["schema"], schemas) if request else None,
        result=_type(result, schemas) if result else None,
        events={name: _type(data, schemas) for name, data in events.items()},
    )


def _content(message: Schema) -> Schema:
    return next(iter(message.get("content", {}).values()), {})


def _doc(schema: Schema) -> str:
    return " ".join(schema.get("description", "").split())


def _target(reference: str) -> str:
    return reference.removeprefix("#/components/schemas/")


def _values(schema: Schema) -> dict[str, str]:
    return {each["const"]: _doc(each) for each in schema.get("oneOf", []) if "const" in each}


def _reachable(root: object, schemas: dict[str, Schema]) -> set[str]:
    found: set[str] = set()
    pending = [root]
    while pending:
        node = pending.pop()
        if isinstance(node, list):
            pending.extend(node)
        elif isinstance(node, dict):
            pending.extend(node.values())
            name = _target(node.get("$ref", ""))
            if name in schemas and name not in found:
                found.add(name)
                pending.append(schemas[name])
    return found


def _fields(schema: Schema, schemas: dict[str, Schema]) -> tuple[Field, ...]:
    required = schema.get("required", [])
    fields = {
        name: Field(name, _doc(each), _type(each, schemas), name in required, each.get("default"))
        for name, each in schema.get("properties", {}).items()
        if name != "schema"
    }
    variants = schema.get("oneOf", [])
    for variant in variants:
        for field in _fields(variant, schemas):
            if "const" in variant["properties"][field.name]:
                tags = ", ".join(f"`{v['properties'][field.name]['const']}`" for v in variants)
                fields[field.name] = replace(field, doc=f"One of {tags}.")
            else:
                optional = replace(field.type, nullable=True)
                fields.setdefault(field.name, replace(field, required=False, type=optional))
    return tuple(fields.values())


def _type(schema: Schema | bool, schemas: dict[str, Schema]) -> Type:
    if isinstance(schema, bool):
        return Type("any")
    if "$ref" in schema:
        name = _target(schema["$ref"])
        return Type("enum" if _values(schemas[name]) else "model", name)
    if "anyOf" in schema:
        (present,) = (each for each in schema["anyOf"] if each != {"type": "null"})
        return replace(_type(present, schemas), nullable=True)
    kind = schema.get("type", "any")
    if isinstance(kind, list):
        (present,) = set(kind) - {"null"}
        return replace(_type({**schema, "type": present}, schemas), nullable=True)
    if kind == "array":
        return Type("list", item=_type(schema["items"], schemas))
    if kind == "object":
        (item,) = schema.get("patternProperties", {}).values() or [schema["additionalProperties"]]
        return Type("map", item=_type(item, schemas))
    if schema.get("format") == "date-time":
        return Type("time")
    return Type(kind, format=schema.get("format", ""))
