"""Renders the Python SDK's models and exceptions."""

import keyword
import textwrap

import document

HEADER = "# Generated from spec/openapi/local.json by `cargo xtask generate`. Do not edit.\n"
SCALARS = {
    "string": "str",
    "time": "datetime",
    "integer": "int",
    "number": "float",
    "boolean": "bool",
    "any": "Any",
}
# Code that was written for sockets already catches these.
BUILTIN_BASES = {
    "daemon_not_running": "ConnectionError",
    "no_route": "ConnectionError",
    "no_such_service": "ConnectionRefusedError",
    "peer_offline": "ConnectionError",
    "relay_unavailable": "ConnectionError",
    "stream_broken": "ConnectionResetError",
    "target_down": "ConnectionRefusedError",
    "timeout": "TimeoutError",
}
SECRETS = {"token"}


def render(api: document.Api) -> dict[str, str]:
    """Returns the text of each file, by its path under sdk/."""
    return {
        "python/src/homing/models.py": _models(api),
        "python/src/homing/errors.py": _errors(api),
    }


def _models(api: document.Api) -> str:
    models = [model for model in api.models if model.in_responses]
    head = (
        '"""The results of the local API. Newer daemons may add fields and enum values."""\n\n'
        "import dataclasses\nfrom datetime import datetime\nfrom typing import Any, Literal\n\n"
        "from ._model import Model\n\n"
    )
    names = ["Model", *(model.name for model in models), *(enum.name for enum in api.enums)]
    enums = "".join(
        f"\n{enum.name} = Literal{_strings(list(enum.values))}{_doc(enum.doc, '')}"
        for enum in api.enums
    )
    return f"{HEADER}{head}__all__ = {_strings(sorted(names))}{enums}" + "".join(
        map(_model, models)
    )


def _model(model: document.Model) -> str:
    text = f"\n\n@dataclasses.dataclass(frozen=True, kw_only=True)\nclass {model.name}(Model):\n"
    text += _doc(model.doc) + "\n"
    if model.tag:
        text += f'    schema = "{model.tag}"\n'
    return text + "".join(map(_field, model.fields))


def _field(field: document.Field) -> str:
    name = field.name + "_" * keyword.iskeyword(field.name)
    kind, default = _type(field.type), ""
    if field.required and field.name in SECRETS:
        default = f"dataclasses.field({'default=None, ' * field.type.nullable}repr=False)"
    elif field.type.nullable or field.type.kind == "any":
        default = "None"
    elif field.required:
        pass
    elif field.type.kind in ("list", "map"):
        default = f"dataclasses.field(default_factory={kind.partition('[')[0]})"
    elif isinstance(field.default, str | int | float):
        default = repr(field.default).replace("'", '"')
    elif field.type.kind == "boolean":
        default = "False"
    else:
        kind, default = f"{kind} | None", "None"
    return f"    {name}: {kind}{default and ' = '}{default}\n{_doc(field.doc)}"


def _type(kind: document.Type) -> str:
    if kind.item:
        text = ("list[{}]" if kind.kind == "list" else "dict[str, {}]").format(_type(kind.item))
    else:
        text = kind.name or SCALARS[kind.kind]
    return f"{text} | None" if kind.nullable else text


def _errors(api: document.Api) -> str:
    classes = {error.code.title().replace("_", ""): error for error in api.errors}
    text = f'{HEADER}"""One exception for each error code."""\n\nfrom ._error import Error\n\n'
    text += f"__all__ = {_strings(sorted(['Error', *classes]))}"
    for name, error in classes.items():
        bases = ", ".join(filter(None, ["Error", BUILTIN_BASES.get(error.code)]))
        text += f'\n\nclass {name}({bases}):\n{_doc(error.meaning)}\n    code = "{error.code}"\n'
        text += "    retryable = True\n" * error.retryable
    return text


def _strings(values: list[str]) -> str:
    return "[\n" + "".join(f'    "{value}",\n' for value in values) + "]\n"


def _doc(text: str, indent: str = "    ") -> str:
    text = text.replace("\\", "\\\\").replace('"', "'").replace("`null`", "`None`")
    lines = f"\n{indent}".join(textwrap.wrap(text, 88))
    return f'{indent}"""{lines}"""\n' if text else ""
