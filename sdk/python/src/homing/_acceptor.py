"""Runs a handler for each incoming stream, and lets running handlers finish."""

import asyncio
import contextlib
import contextvars
import dataclasses
import inspect
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from . import errors
from ._feed import logger
from ._resume import Host
from ._streams import Stream, StreamWriter
from ._tasks import Tasks, backoff
from ._tunnel import Tunnel
from .models import IncomingStream

Handler = Callable[[asyncio.StreamReader, StreamWriter], Awaitable[None] | None]
ACCEPTS_MAX = 64
"""Streams that are being accepted at once; further ones wait."""
IDLE_SECONDS = 2
"""A handler that has waited this long for input is between requests, and delays no shutdown."""


@dataclasses.dataclass(eq=False)
class Call:
    """One run of a handler."""

    stream: Stream
    task: asyncio.Task[None] = dataclasses.field(init=False)
    is_threaded: bool = False
    """Whether other tasks read for the handler, which blocks meanwhile."""
    is_waiting_for_shutdown: bool = False

    def is_busy(self) -> bool:
        if self.task.done():
            return self.stream.is_closing() and self.stream.get_write_buffer_size() > 0
        if self.is_waiting_for_shutdown:
            return False
        reader = self.stream.reader
        is_reading = reader.task is self.task or (self.is_threaded and reader.task is not None)
        return not is_reading or time.monotonic() - reader.quiet_since < IDLE_SECONDS


CALL: contextvars.ContextVar[Call] = contextvars.ContextVar("call")


@contextlib.contextmanager
def excusing_this_handler() -> Iterator[None]:
    """Keeps a handler that closes its own server from waiting for itself."""
    if call := CALL.get(None):
        call.is_waiting_for_shutdown = True
    try:
        yield
    finally:
        if call:
            call.is_waiting_for_shutdown = False


class Acceptor:
    """Accepts the streams that a listener announces."""

    def __init__(
        self, tunnel: Tunnel, tasks: Tasks, handler: Handler, limit: int, *, resume: bool
    ) -> None:
        self.handlers = Tasks()
        self._tunnel, self._tasks, self._handler, self._limit = tunnel, tasks, handler, limit
        self._host = Host(self._start_handler, limit) if resume else None
        self._slots = asyncio.Semaphore(ACCEPTS_MAX)
        self._accepting = 0
        self._calls: set[Call] = set()

    async def on_event(self, name: str, incoming: Any) -> None:
        if name == "stream":
            await self._slots.acquire()
            self._accepting += 1
            self._tasks.spawn(self._accept(IncomingStream.from_json(incoming)))

    async def drain(self, timeout: float) -> None:
        """Waits until every handler is idle, or has returned and its output is sent."""
        deadline, delays = time.monotonic() + timeout, backoff()
        while self._accepting or any(call.is_busy() for call in self._calls):
            if (remaining := deadline - time.monotonic()) <= 0:
                break
            await asyncio.sleep(min(next(delays), remaining))

    async def _accept(self, incoming: IncomingStream) -> None:
        try:
            stream = await self._tunnel.accept(incoming, self._limit)
        except errors.Error as error:
            logger.warning("cannot accept a stream to %s: %s", incoming.service, error)
            return
        finally:
            self._accepting -= 1
            self._slots.release()
        if self._host:
            self._tunnel.tasks.spawn(self._host.serve(stream))
        else:
            self._start_handler(stream)

    def _start_handler(self, stream: Stream) -> None:
        self._tunnel.own(stream)
        call = Call(stream)
        call.task = self._tasks.spawn(self._handle(call))
        self._calls.add(call)
        self.handlers.add(call.task)
        call.task.add_done_callback(lambda _: self._on_handler_done(call))

    async def _handle(self, call: Call) -> None:
        CALL.set(call)
        result = self._handler(call.stream.reader, StreamWriter(call.stream))
        if inspect.isawaitable(result):
            await result
            call.stream.close()

    def _on_handler_done(self, call: Call) -> None:
        task, stream = call.task, call.stream
        self.handlers.discard(task)
        stream.finished.add_done_callback(lambda _: self._calls.discard(call))
        error = None if task.cancelled() else task.exception()
        if error and error is not stream.failure:
            logger.error("the handler of %s failed", stream.extra["service"], exc_info=error)
        if (error or task.cancelled()) and not stream.is_closing():
            stream.abort()
