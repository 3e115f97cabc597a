"""Decides which values can be the body of a message: those that JSON carries unchanged."""

import contextlib
import dataclasses
import json
import math
from typing import Any

from .errors import Usage

DEPTH_MAX = 128
"""The limit of the daemon's JSON parser. It also catches a value that contains itself."""
JSON_MARK = " \t"
"""Ends the text of an event that is a JSON value (sdk/README.md)."""


def check_body(value: object, path: str = "body", depth: int = 0) -> None:
    """Raises `Usage` unless the recipient would get a value that equals this one.

    A tuple is a JSON array, like a list.
    """
    if depth > DEPTH_MAX:
        raise Usage(
            f"cannot send a value that is nested more than {DEPTH_MAX} levels deep",
            hint="flatten it, and check that it does not contain itself",
        )
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise _refusal(path, f"has the key {key!r}", "use strings as keys")
            check_body(item, f"{path}[{key!r}]", depth + 1)
    elif isinstance(value, list | tuple):
        for index, item in enumerate(value):
            check_body(item, f"{path}[{index}]", depth + 1)
    elif isinstance(value, float):
        if not math.isfinite(value):
            raise _refusal(path, f"is {value}", "send None or a string instead")
    elif value is not None and not isinstance(value, str | int):
        raise _refusal(path, f"is of type {type(value).__name__}", _conversion(value))


def event_text(value: object) -> str:
    """Returns the text of the event that carries a value."""
    check_body(value)
    if isinstance(value, str) and not value.endswith(JSON_MARK):
        return value
    try:
        return json.dumps(value, ensure_ascii=False, separators=(",", ":")) + JSON_MARK
    except ValueError as error:
        raise Usage("cannot send this value", why=str(error)) from None


def event_fields(text: str) -> dict[str, Any]:
    """Returns the `text` and `json` of the event with this text."""
    if text.endswith(JSON_MARK):
        with contextlib.suppress(ValueError, RecursionError):
            return {"text": None, "json": json.loads(text)}
    return {"text": text, "json": None}


def _refusal(path: str, problem: str, hint: str) -> Usage:
    why = f"{path} {problem}, which JSON cannot carry unchanged"
    return Usage("cannot send this value", why=why, hint=hint)


def _conversion(value: object) -> str:
    if isinstance(value, bytes | bytearray | memoryview):
        return "encode it with base64, or use send_file()"
    if isinstance(value, set | frozenset):
        return "convert it with list()"
    for method in "model_dump(mode='json')", "to_json()", "isoformat()", "tolist()":
        if hasattr(value, method.partition("(")[0]):
            return f"convert it with .{method}"
    if dataclasses.is_dataclass(value):
        return "convert it with dataclasses.asdict()"
    return "use only dict, list, str, int, float, bool and None"
