"""Event streams that reconnect after a restart of the daemon."""

import asyncio
import contextlib
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator
from typing import Any

from . import errors
from ._api import READ_BYTES, Api, Connection, Request, receive
from ._tasks import Tasks, backoff, cancel, within

READ_AHEAD_MAX = 64
logger = logging.getLogger("homing")


async def follow(
    api: Api, tasks: Tasks, request: Request, on_event: Callable[[str, Any], Awaitable[None]]
) -> asyncio.Task[None]:
    """Opens an event stream and returns the task that follows it until it is cancelled.

    Only the first attempt can fail. Each later success is reported as the event `reconnected`.
    """
    connection = await api.open(request)

    async def run() -> None:
        nonlocal connection
        try:
            while True:
                try:
                    await on_event(*await connection.event())
                except errors.DaemonNotRunning:
                    connection.close()
                    connection = await _reopen(api, request)
                    await on_event("reconnected", None)
        finally:
            with contextlib.suppress(OSError):
                await within(1, _hang_up(connection.socket), "the daemon")

    task = tasks.spawn(run())
    task.add_done_callback(lambda _: connection.close())
    try:
        await asyncio.sleep(0)  # A task that has not started would skip its cleanup.
    except BaseException:
        task.cancel()
        raise
    return task


async def _hang_up(sock: socket.socket) -> None:
    """Waits for the daemon to close too, so that a service's name is free afterwards."""
    sock.shutdown(socket.SHUT_WR)
    while await receive(sock, READ_BYTES):
        pass


async def _reopen(api: Api, request: Request) -> Connection:
    reported, delays = None, backoff()
    while True:
        await asyncio.sleep(next(delays))
        try:
            return await api.open(request, wait=False)
        except errors.Error as error:
            if error.code != reported:
                level = logging.INFO if error.retryable else logging.WARNING
                logger.log(level, "retrying %s: %s", request.target, error)
            reported = error.code


type Sink[T] = Callable[[T], Awaitable[None]]


class Subscription[T]:
    """An asynchronous iterator of messages or events.

    A plain `async for` subscribes for the length of the loop. To subscribe before the first read,
    use `async with`, or await the subscription and close it later.
    """

    def __init__(self, start: Callable[[Sink[T]], Coroutine[Any, Any, asyncio.Task[None]]]) -> None:
        self._start = start
        self._task: asyncio.Task[None] | None = None
        self._starting = asyncio.Lock()
        self._items: asyncio.Queue[T] = asyncio.Queue(READ_AHEAD_MAX)
        self._changed = asyncio.Event()
        self._is_closed = False

    async def __aenter__(self) -> Subscription[T]:
        async with self._starting:
            if not self._task and not self._is_closed:
                self._task = await self._start(self._put)
                self._task.add_done_callback(lambda _: self._changed.set())
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __await__(self) -> Generator[Any, None, Subscription[T]]:
        return self.__aenter__().__await__()

    def __aiter__(self) -> AsyncIterator[T]:
        return self if self._task or self._is_closed else self._iterate_and_close()

    async def __anext__(self) -> T:
        await self
        while self._task and not self._is_closed and not self._task.cancelled():
            if not self._items.empty():
                return self._items.get_nowait()
            if self._task.done():
                self._task.result()
                break
            self._changed.clear()
            await self._changed.wait()
        raise StopAsyncIteration

    async def receive(self, timeout: float | None = None) -> T:
        """Returns the next item. After a `Timeout`, the subscription can still be used."""
        await self
        try:
            return await within(timeout, self.__anext__(), "the next item")
        except StopAsyncIteration:
            raise errors.NotFound("the subscription has no more items") from None

    async def close(self) -> None:
        """Unsubscribes, and ends any loop over the subscription."""
        self._is_closed = True
        async with self._starting:
            await cancel([self._task] if self._task else [])

    async def _iterate_and_close(self) -> AsyncIterator[T]:
        async with self:
            async for item in self:
                yield item

    async def _put(self, item: T) -> None:
        await self._items.put(item)
        self._changed.set()
