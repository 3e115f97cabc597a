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


async def disambiguate(api: Api, where: Route) -> Route:
    """Reads a host that ends in `A.B` as a member if B is a fleet, as the gateway does."""
    if where.as_member:
        fleets = (await api.call(get("/v1/fleets", brief=True)))["fleets"]
        if any(fleet["name"] == where.as_member.peer.rpartition(".")[2] for fleet in fleets):
            return where.as_member
    return dataclasses.replace(where, as_member=None)


class Holders:
    """The agents that an HTTP client has reached, by the name that it used."""

    def __init__(self) -> None:
        self._names: dict[str, _Holder] = {}
        # The peer that each ambiguous host has meant, and when that was asked.
        self._readings: dict[str, tuple[str, float]] = {}

    async def route(self, api: Api, where: Route) -> Route:
        """Disambiguates a host. A reading that has reached its peer lasts like a holder."""
        if not where.as_member:
            return where

        peer, asked = self._readings.get(where.host, ("", -math.inf))
        if peer in self._names and time.monotonic() - asked <= CACHE_SECONDS:
            return where.as_member if peer == where.as_member.peer else where

        meant = await disambiguate(api, where)
        self._readings[where.host] = meant.peer, time.monotonic()
        return meant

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
