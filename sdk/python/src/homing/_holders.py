"""Finds out whom a host name means, and notices when that changes, for pooled connections."""

import dataclasses
import math
import time

from . import errors
from ._api import Api, get
from ._urls import Route

CACHE_SECONDS = 0.25
"""How long requests may go on reaching the previous holder of a name."""


@dataclasses.dataclass
class _Holder:
    node_id: str | None
    checked: float
    generation: int = 0


async def is_fleet(api: Api, name: str) -> bool:
    """Returns whether this agent is in a fleet of that name, without asking the network."""
    fleets = (await api.call(get("/v1/fleets", brief=True)))["fleets"]
    return any(fleet["name"] == name for fleet in fleets)


async def disambiguate(api: Api, where: Route) -> Route:
    """Reads a host that ends in `A.B` as a member if B is a fleet, as the gateway does."""
    return where.read(where.fleet is not None and await is_fleet(api, where.fleet))


class Holders:
    """The agents that an HTTP client has reached, by the name that it used."""

    def __init__(self) -> None:
        self._names: dict[str, _Holder] = {}
        self._fleets: dict[str, tuple[bool, float]] = {}

    async def disambiguate(self, api: Api, where: Route) -> Route:
        """Works like `disambiguate`. A reading that has reached a peer lasts like its holder."""
        if where.fleet is None:
            return where
        is_member, checked = self._fleets.get(where.fleet, (False, -math.inf))
        has_worked = where.read(is_member).peer in self._names
        if (now := time.monotonic()) - checked > CACHE_SECONDS or not has_worked:
            is_member = await is_fleet(api, where.fleet)
            self._fleets[where.fleet] = is_member, now
        return where.read(is_member)

    def note(self, name: str, node_id: str) -> None:
        """Records who answered to a name for the first time."""
        self._names.setdefault(name, _Holder(node_id, time.monotonic()))

    async def generation(self, api: Api, name: str) -> int:
        """Counts how often the name has changed hands. The daemon answers without the network."""
        holder = self._names.get(name)
        if holder is None:
            return 0
        if time.monotonic() - holder.checked > CACHE_SECONDS:
            holder.checked = time.monotonic()
            try:
                node_id = (await api.call(get("/v1/status", peer=name)))["peers"][0]["node_id"]
            except errors.NotFound, errors.AmbiguousName, errors.NameTaken:
                node_id = None
            holder.generation += node_id != holder.node_id
            holder.node_id = node_id
        return holder.generation
