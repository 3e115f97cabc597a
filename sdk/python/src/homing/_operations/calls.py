"""The call log, and explanations of calls."""

import asyncio
import functools
import json
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Any

from .. import models
from .._api import get, post
from .._feed import Sink, Subscription, follow
from .._model import encode
from .base import Operations, Peer, identify, seconds

PAGE_CALLS = 1_000


class CallOperations(Operations):
    async def calls(
        self,
        *,
        peer: Peer | None = None,
        service: str | int | None = None,
        tool: str | None = None,
        denied: bool = False,
        since: datetime | None = None,
        before: int | None = None,
        limit: int | None = None,
        failed: bool = False,
        direction: models.Direction | None = None,
    ) -> models.CallList:
        """Lists the latest calls that this agent made or received, oldest first.

        `peer` can be `tag:NAME`, and `denied` includes calls over a rate. With `failed` too, both
        kinds are listed. For the previous page, pass the first call's `id` as `before`.
        """
        query = _selection(peer, service, tool, denied, failed, since)
        request = get("/v1/calls", **query, direction=direction, before=before, limit=limit)
        return await self._call(models.CallList, request)

    def follow_calls(
        self,
        *,
        peer: Peer | None = None,
        service: str | int | None = None,
        tool: str | None = None,
        denied: bool = False,
        since: datetime | None = None,
        failed: bool = False,
        direction: models.Direction | None = None,
    ) -> Subscription[models.Call]:
        """Follows the calls that end from now on, with the filters of `calls`.

        What it misses during a restart or by reading slowly, it takes from the call log.
        """
        query = _selection(peer, service, tool, denied, failed, since)
        request = get("/v1/calls/events", **query, direction=direction)
        page = functools.partial(
            self.calls,
            peer=peer,
            service=service,
            tool=tool,
            denied=denied,
            failed=failed,
            since=since,
            direction=direction,
        )

        async def start(put: Sink[models.Call]) -> asyncio.Task[None]:
            latest = (await self.calls(limit=1)).calls
            follower = _Follower(page, put, latest[0].id if latest else 0)
            return await follow(self._api, self._tasks, request, follower.on_event)

        return Subscription(start)

    async def call_proof(self, id: int) -> models.CallProof:
        """Proves one call and reveals no other. `homing verify` accepts its `to_json()`."""
        return await self._call(models.CallProof, get("/v1/calls/{}/proof", id))

    async def call_map(
        self, fleet: str | None = None, *, window: float | None = None
    ) -> models.CallMap:
        """Returns who called whom in the last `window` seconds, by default an hour."""
        request = get("/v1/calls/map", fleet=fleet, window_s=seconds(window))
        return await self._call(models.CallMap, request)

    async def explain(
        self,
        from_: Peer,
        to: Peer,
        service: str | int,
        *,
        tool: str | None = None,
        method: str | None = None,
        path: str | None = None,
        fleet: str | None = None,
    ) -> models.Explanation:
        """Explains step by step why a call does or does not work, without making it."""
        request = post(
            "/v1/explain",
            from_=identify(from_),
            to=identify(to),
            service=str(service),
            tool=tool,
            method=method,
            path=path,
            fleet=fleet,
        )
        return await self._call(models.Explanation, request)


def _selection(
    peer: Peer | None,
    service: str | int | None,
    tool: str | None,
    denied: bool,
    failed: bool,
    since: datetime | None,
) -> dict[str, object]:
    return {
        "peer": peer and identify(peer),
        "service": service,
        "tool": tool,
        "denied": json.dumps(denied),
        "failed": json.dumps(failed),
        "since": encode(since),
    }


class _Follower:
    """Passes on each call once and in order, filling the gaps of the event stream from the log."""

    def __init__(
        self, page: Callable[..., Awaitable[models.CallList]], put: Sink[models.Call], last: int
    ) -> None:
        self._page, self._put, self._last = page, put, last
        self._has_reconnected = False
        # The stream may repeat the calls up to this ID, which came from the log.
        self._caught_up = 0

    async def on_event(self, name: str, data: Any) -> None:
        if name == "reconnected":
            # A daemon that has lost its files counts from the start again.
            self._has_reconnected, self._caught_up = True, 0
        elif name == "lagged" or (name == "ready" and self._has_reconnected):
            for call in await self._missed():
                self._last = self._caught_up = call.id
                await self._put(call)
        elif name == "call" and (call := models.Call.from_json(data)).id > self._caught_up:
            self._last = call.id
            await self._put(call)

    async def _missed(self) -> list[models.Call]:
        missed: list[models.Call] = []
        while True:
            page = await self._page(before=missed[0].id if missed else None, limit=PAGE_CALLS)
            newer = [call for call in page.calls if call.id > self._last]
            missed[:0] = newer
            if len(newer) < PAGE_CALLS:
                return missed
