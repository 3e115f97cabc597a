"""Converts the limits of a grant to the API's JSON."""

from collections.abc import Iterable, Mapping
from typing import Any, TypedDict

from . import errors, models


class Limits(TypedDict, total=False):
    """Which requests a peer may make to one service. A key that is left out sets no limit."""

    tools: str | Iterable[str]
    """The MCP tools, such as `search` or `read_*`."""
    methods: str | Iterable[str]
    """The HTTP methods."""
    paths: str | Iterable[str]
    """The prefixes of HTTP paths, or exact paths after a `=`."""
    rate: str
    """The most calls in a second, minute or hour, such as `10/s`."""


GrantLimits = Mapping[str, Limits] | Mapping[int, Limits] | Iterable[models.ServiceLimits]
"""Limits by service or port, or the `limits` of a result such as `trust_show`."""


def encode_limits(limits: GrantLimits) -> list[dict[str, Any]]:
    """Raises `Usage` for anything that would allow more than it seems to."""
    if isinstance(limits, Mapping):
        return [_entry(str(service), each) for service, each in limits.items()]
    entries = list(limits)
    if not all(isinstance(each, models.ServiceLimits) for each in entries):
        raise _invalid("they are neither a dictionary nor a list of ServiceLimits")
    return [each.to_json() for each in entries]


def _entry(service: str, limits: Mapping[str, Any]) -> dict[str, Any]:
    if not isinstance(limits, Mapping):
        raise _invalid(f"those of {service} are not a dictionary")
    entry: dict[str, Any] = {"service": service}
    for key, value in limits.items():
        if key not in Limits.__annotations__:
            raise _invalid(f"{key!r} is none of tools, methods, paths and rate")
        if key != "rate":
            value = [value] if isinstance(value, str) else list(value or ())
            if not value:
                raise errors.Usage(
                    f"the list of {key} for {service} is empty, which would allow all of them",
                    hint="leave out the service to deny it, or the key to allow all",
                )
        entry[key] = value
    return entry


def _invalid(why: str) -> errors.Usage:
    hint = 'write them as limits={"mcp": {"tools": ["search"], "rate": "10/s"}}'
    return errors.Usage("the limits are not valid", why=why, hint=hint)
