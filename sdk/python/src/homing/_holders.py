"""Notices when a name passes to another agent, so that pooled connections can follow it."""

import dataclasses
import time

from . import errors
from ._api import Api, get

CACHE_SECONDS = 0.25
"""How long requests may go on reaching the previous holder of a name."""


@dataclasses.dataclass
class _Holder:
    node_id: str | None
    checked: float
    generation: int = 0


class Holders:
    """The agents that an HTTP client has reached, by the name that it used."""

    def __init__(self) -> None:
        self._names: dict[str, _Holder] = {}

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
