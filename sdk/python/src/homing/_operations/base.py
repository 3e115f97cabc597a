"""The state and conversions that all operations share."""

import asyncio
import contextlib
import copy
import inspect
import math
import os
import weakref
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any, Protocol, TypedDict

from .. import _sidecar, errors
from .._api import Api, Request
from .._model import Model
from .._server import Servers
from .._tasks import Tasks, backoff, within
from .._tunnel import Tunnel


class HasNodeId(Protocol):
    @property
    def node_id(self) -> str: ...


Peer = str | HasNodeId
"""A name, address or node ID, or any object with a `node_id`, such as `message.sender`."""
FilePath = str | os.PathLike[str]


class Apply(TypedDict, total=False):
    """The options of every change to a fleet, a service, a share or a grant."""

    dry_run: bool
    """Only work out the change. The result's `plan` says what it would do."""
    basis: str
    """The `basis` of a reviewed plan. If the state has moved on, that raises `StaleSequence`."""
    force: bool
    """Consent to what the plan `undoes`. Otherwise that raises `WouldUndo`."""


class Operations:
    def __init__(self, api: Api) -> None:
        self._attach(api)
        _CLIENTS.add(self)

    def _attach(self, api: Api) -> None:
        self._api = api
        self._tunnel = Tunnel(api)
        self._tasks = Tasks()
        self._servers = Servers(api, self._tasks)

    def _leave_parent(self) -> None:
        """Starts afresh in a forked child, without the parent's streams and servers."""
        _INHERITED.append(dict(vars(self)))
        api = copy.copy(self._api)
        self._api.is_closed = True
        self._attach(api)

    async def _call[M: Model](self, result: type[M], request: Request) -> M:
        return result.from_json(await self._json(request, repeatable=request.method == "GET"))

    async def _json(self, request: Request, *, repeatable: bool) -> Any:
        """Sends a request. A repeatable one is sent again if a restart interrupts it."""
        clock = asyncio.get_running_loop().time
        deadline, delays = clock() + self._api.restart_timeout, backoff()
        while True:
            try:
                return await self._api.call(request)
            except errors.DaemonNotRunning:
                if not repeatable or clock() >= deadline:
                    raise
            await asyncio.sleep(next(delays))

    async def _report_progress(
        self,
        request: Request,
        parse: Callable[[Any], Any],
        progress: Callable[[Any], object] | None,
    ) -> Any:
        """Reports the progress of a long operation, and returns its result."""
        with contextlib.closing(await self._api.open(request)) as connection:
            while True:
                name, data = await connection.event()
                if name == "done":
                    return data
                if name == "progress" and progress:
                    await _settle(progress(parse(data)))

    async def _with_path(
        self,
        request: Request,
        field: str,
        parse: Callable[[Any], Any] | None = None,
        progress: Callable[[Any], object] | None = None,
    ) -> Any:
        """Sends a request whose `field` is a local path. With `parse`, it is a long operation."""
        path = request.body.get(field)
        program = await _sidecar.program_for(self._api, path) if path else None
        if program is None:
            if parse is None:
                return await self._json(request, repeatable=False)
            return await self._report_progress(request, parse, progress)
        data = None
        async with contextlib.aclosing(_sidecar.documents(program, self._api, request)) as lines:
            async for data in lines:
                if parse and progress and "_progress/" in data["schema"]:
                    await _settle(progress(parse(data)))
        return data


async def _settle(result: object) -> None:
    if inspect.isawaitable(result):
        await result


_CLIENTS: weakref.WeakSet[Operations] = weakref.WeakSet()
_INHERITED: list[object] = []
"""The parent's tasks, whose cleanup would run if they were collected."""


def _after_fork() -> None:
    for client in _CLIENTS:
        client._leave_parent()


os.register_at_fork(after_in_child=_after_fork)


async def poll[T](check: Callable[[], Awaitable[T | None]], timeout: float | None, what: str) -> T:
    """Repeats `check` until it returns a result, ignoring retryable errors."""
    last: errors.Error | None = None

    async def repeat() -> T:
        nonlocal last
        delays = backoff()
        while True:
            try:
                if (result := await check()) is not None:
                    return result
            except errors.Error as error:
                if not error.retryable:
                    raise
                last = error
            await asyncio.sleep(next(delays))

    try:
        return await within(timeout, repeat(), what)
    except errors.Timeout as error:
        error.why = last.message if last else None
        raise


def identify(peer: Peer) -> str:
    return peer if isinstance(peer, str) else peer.node_id


def strings(values: Iterable[str | int] | None) -> list[str] | None:
    """Converts services or tags, taking a single string as one item."""
    if values is None:
        return None
    return [values] if isinstance(values, str) else [str(value) for value in values]


def peers(values: Iterable[Peer] | None) -> list[str] | None:
    return strings(values if values is None or isinstance(values, str) else map(identify, values))


def milliseconds(duration: float | None) -> int | None:
    return None if duration is None else math.ceil(duration * 1000)


def seconds(duration: float | None) -> int | None:
    return None if duration is None else math.ceil(duration)


def excluding(patterns: Iterable[str]) -> dict[str, Any]:
    """Returns the field `exclude` unless it is empty. A string is one pattern."""
    listed = [patterns] if isinstance(patterns, str) else list(patterns)
    return {"exclude": listed} if listed else {}


def absolute(path: FilePath) -> str:
    """Resolves a path for the daemon, which has its own working directory."""
    return str(Path(path).expanduser().absolute())
