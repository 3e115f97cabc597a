"""Building blocks for asynchronous resources."""

import asyncio
import functools
import time
from collections.abc import Awaitable, Callable, Coroutine, Generator, Iterable, Iterator
from typing import Any

from .errors import Timeout


class Opening[T](Coroutine[Any, Any, T]):
    """A resource that is being opened. Await it, or use `async with` to close it afterwards."""

    def __init__(
        self, opening: Coroutine[Any, Any, T], release: Callable[[T, bool], Awaitable[None]]
    ) -> None:
        """`release` receives the resource and whether the block raised an exception."""
        self._opening = opening
        self._release = release

    def __await__(self) -> Generator[Any, None, T]:
        return self._opening.__await__()

    def send(self, value: Any) -> Any:
        return self._opening.send(value)

    def throw(self, *error: Any) -> Any:
        return self._opening.throw(*error)

    def close(self) -> None:
        self._opening.close()

    async def __aenter__(self) -> T:
        self._resource = await self._opening
        return self._resource

    async def __aexit__(self, kind: object, *_: object) -> None:
        await self._release(self._resource, kind is not None)


class Tasks(set[asyncio.Task[Any]]):
    """Background tasks, which are kept alive until they end."""

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self.add(task)
        task.add_done_callback(self.discard)
        return task


async def cancel(tasks: Iterable[asyncio.Task[Any]]) -> None:
    """Cancels tasks other than the current one, and waits for them to end."""
    others = [task for task in tasks if task is not asyncio.current_task()]
    for task in others:
        task.cancel()
    if others:
        await asyncio.gather(*others, return_exceptions=True)


async def within[T](seconds: float | None, work: Awaitable[T], what: str) -> T:
    """Awaits `work`, or raises a `Timeout` that says what was being waited for."""
    # A limit that has already passed takes a pending cancellation for its own (CPython 134471).
    limit = asyncio.timeout(None if seconds is None else max(seconds, 0.001))
    try:
        async with limit:
            return await work
    except TimeoutError:
        if not limit.expired():
            raise  # The work's own timeout, such as the daemon's, names the cause.
        raise Timeout(f"timed out after {seconds:g} s waiting for {what}") from None


def countdown(seconds: float) -> Callable[[], float]:
    """Returns a function that says how many of the seconds are left since its first call."""
    start = functools.cache(time.monotonic)
    return lambda: max(0, start() + seconds - time.monotonic())


def backoff() -> Iterator[float]:
    """Yields delays that grow from 10 ms to half a second."""
    delay = 0.01
    while True:
        yield delay
        delay = min(delay * 1.5, 0.5)
