"""Converts between JSON and the dataclasses in `homing.models`."""

import dataclasses
import functools
import typing
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any, ClassVar, Self

from .errors import VersionIncompatible

Decoder = Callable[[Any], Any]


@dataclasses.dataclass(frozen=True, kw_only=True)
class Model:
    """An immutable result. A field named like a keyword ends with `_`, as in `from_`."""

    schema: ClassVar[str | None] = None
    """The tag of the JSON object, such as `homing.info/v1`."""
    extra: Mapping[str, Any] = dataclasses.field(default_factory=dict, repr=False, compare=False)
    """The fields that this version of the SDK does not know."""

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        """Converts a parsed JSON object."""
        try:
            extra = {**value}
            extra.pop("schema", None)
            known = {
                name: decode(extra.pop(key))
                for name, key, decode in _fields(typing.cast(type, cls))
                if key in extra
            }
            return cls(**known, extra=extra)
        except (TypeError, ValueError, AttributeError) as error:
            raise VersionIncompatible(
                f"cannot read the JSON object as {cls.__name__}",
                why=str(error),
                hint="if the daemon is older than this SDK, run: homing restart",
            ) from error

    def to_json(self) -> dict[str, Any]:
        """Returns the JSON object, without the fields that are `None`."""
        known = {
            key: getattr(self, name) for name, key, _ in _fields(typing.cast(type, type(self)))
        }
        fields = {"schema": self.schema, **known}.items()
        return {key: encode(value) for key, value in fields if value is not None} | {**self.extra}


def encode(value: Any) -> Any:
    """Converts the models and times in a value to JSON."""
    if isinstance(value, Model):
        return value.to_json()
    if isinstance(value, datetime):
        text = value.astimezone(UTC).isoformat(timespec="milliseconds")
        return text.replace("+00:00", "Z")
    if isinstance(value, list):
        return [encode(item) for item in value]
    if isinstance(value, dict):
        return {key: encode(item) for key, item in value.items()}
    return value


@functools.cache
def _fields(model: type) -> list[tuple[str, str, Decoder]]:
    hints = typing.get_type_hints(model)
    names = [field.name for field in dataclasses.fields(model) if field.compare]
    return [(name, name.rstrip("_"), _decoder(hints[name])) for name in names]


def _decoder(hint: Any) -> Decoder:
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin is typing.Union:
        present = _decoder(arguments[0])
        return lambda value: None if value is None else present(value)
    if origin is list:
        item = _decoder(arguments[0])
        return lambda value: [item(each) for each in value]
    if origin is dict:
        item = _decoder(arguments[1])
        return lambda value: {key: item(each) for key, each in value.items()}
    if hint is datetime:
        return _time
    if isinstance(hint, type) and issubclass(hint, Model):
        return hint.from_json
    return lambda value: value


def _time(text: str) -> datetime:
    # A peer's clock may be past the year 9999, which must not make the whole inbox unreadable.
    if int(text.partition("-")[0]) > datetime.max.year:
        return datetime.max.replace(tzinfo=UTC)
    return datetime.fromisoformat(text)
