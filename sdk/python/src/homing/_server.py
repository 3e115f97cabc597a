"""Services that last as long as this program holds them."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from typing import Any

from . import errors
from ._feed import logger
from ._resume import Host
from ._streams import Stream, StreamWriter
from ._tasks import Tasks, cancel
from ._tunnel import Tunnel
from .models import IncomingStream

Handler = Callable[[asyncio.StreamReader, StreamWriter], Awaitable[None] | None]
ACCEPTS_MAX = 64
"""Streams that are being accepted at once; further ones wait."""


class Server:
    """A running service, which registers itself again after a restart of the daemon."""

    def __init__(
        self, service: str, task: asyncio.Task[None], handlers: Tasks | None = None
    ) -> None:
        self._service = service
        self._task = task
        self._handlers = Tasks() if handlers is None else handlers
        self._is_closing = False

    @property
    def service(self) -> str:
        """The service's name."""
        return self._service

    def is_serving(self) -> bool:
        """Returns whether the server has not been closed."""
        return not self._is_closing and not self._task.done()

    def close(self) -> None:
        """Withdraws the service. Running stream handlers continue until the client closes."""
        if self.is_serving():
            self._is_closing = True
            self._task.cancel()

    async def wait_closed(self) -> None:
        """Waits until the service has been withdrawn."""
        await asyncio.wait([self._task])
        if not self._task.cancelled():
            self._task.result()

    async def serve_forever(self) -> None:
        """Serves until the server is closed. Cancelling this also cancels the handlers."""
        async with self:
            await self.wait_closed()

    async def __aenter__(self) -> Server:
        return self

    async def __aexit__(self, failed: object, *_: object) -> None:
        self.close()
        await self.wait_closed()
        if failed:
            await cancel(self._handlers)


class Acceptor:
    """Runs a handler for each stream that a listener announces."""

    def __init__(
        self, tunnel: Tunnel, tasks: Tasks, handler: Handler, limit: int, *, resume: bool
    ) -> None:
        self.handlers = Tasks()
        self._tunnel, self._tasks, self._handler, self._limit = tunnel, tasks, handler, limit
        self._host = Host(self._start_handler, limit) if resume else None
        self._slots = asyncio.Semaphore(ACCEPTS_MAX)

    async def on_event(self, name: str, incoming: Any) -> None:
        if name == "stream":
            await self._slots.acquire()
            self._tasks.spawn(self._accept(IncomingStream.from_json(incoming)))

    async def _accept(self, incoming: IncomingStream) -> None:
        try:
            stream = await self._tunnel.accept(incoming, self._limit)
        except errors.Error as error:
            logger.warning("cannot accept a stream to %s: %s", incoming.service, error)
            return
        finally:
            self._slots.release()
        if self._host:
            self._tunnel.tasks.spawn(self._host.serve(stream))
        else:
            self._start_handler(stream)

    def _start_handler(self, stream: Stream) -> None:
        self._tunnel.own(stream)
        task = self._tasks.spawn(self._handle(stream))
        self.handlers.add(task)
        task.add_done_callback(lambda _: self._on_handler_done(task, stream))

    async def _handle(self, stream: Stream) -> None:
        result = self._handler(stream.reader, StreamWriter(stream))
        if inspect.isawaitable(result):
            await result
            stream.close()

    def _on_handler_done(self, task: asyncio.Task[None], stream: Stream) -> None:
        self.handlers.discard(task)
        error = None if task.cancelled() else task.exception()
        if error and error is not stream.failure:
            logger.error("the handler of %s failed", stream.extra["service"], exc_info=error)
        if (error or task.cancelled()) and not stream.is_closing():
            stream.abort()
