"""Runs the asyncio client on a background thread, and derives blocking methods from its own."""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import functools
import os
import sys
import threading
from collections.abc import Awaitable, Callable
from typing import Any, Concatenate

from .. import errors

SIGNAL_CHECK_SECONDS = 0.5
"""How often the main thread interrupts a wait, so that Python can run its signal handlers.

A signal does not end a wait if it arrives just before that begins, or at another thread.
"""


class Portal:
    """An event loop that other threads can call into."""

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="homing", daemon=True)
        self._thread.start()

    def submit[T](self, work: Callable[[], Awaitable[T]]) -> concurrent.futures.Future[T]:
        """Starts `work` on the loop."""

        async def run() -> T:
            return await work()

        return asyncio.run_coroutine_threadsafe(run(), self._loop)

    def run[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Runs `work` on the loop. Ctrl-C cancels it."""
        if self._pid != os.getpid():
            raise errors.Usage(
                "this stream, server or subscription belongs to the parent process",
                hint="open a new one after the fork",
            )
        if sys.is_finalizing():
            raise errors.Usage("a blocking call cannot be made while Python is exiting")
        if threading.current_thread() is self._thread:
            raise errors.Usage("a blocking call cannot be made from a callback on the event loop")
        future = self.submit(work)
        try:
            while not future.done() and threading.current_thread() is threading.main_thread():
                with contextlib.suppress(TimeoutError):
                    future.exception(SIGNAL_CHECK_SECONDS)
            return future.result()
        finally:
            future.cancel()

    def call[T](self, function: Callable[[], T]) -> T:
        """Runs a plain function on the loop."""
        return self.run(lambda: asyncio.sleep(0, function()))

    def release(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs cleanup, which may come from a forked child, or from garbage collection anywhere."""
        if self._pid != os.getpid() or sys.is_finalizing():
            return
        if threading.current_thread() is self._thread:
            self.submit(work)
        else:
            self.run(work)


_PORTALS: dict[int, Portal] = {}


def current_portal() -> Portal:
    """Returns the portal that this process shares. Threads do not survive a fork."""
    return _PORTALS.get(os.getpid()) or _PORTALS.setdefault(os.getpid(), Portal())


class Wrapper[T]:
    """The blocking counterpart of an asyncio object."""

    def __init__(self, portal: Portal, inner: T) -> None:
        self._portal = portal
        self._inner = inner


def blocking[**P, T](
    method: Callable[Concatenate[Any, P], Awaitable[T]],
) -> Callable[Concatenate[Any, P], T]:
    """Derives a blocking method with the same signature and documentation."""
    return wrapping(method, lambda _, result: result)


def wrapping[**P, T, R](
    method: Callable[Concatenate[Any, P], Awaitable[T]], wrap: Callable[[Portal, T], R]
) -> Callable[Concatenate[Any, P], R]:
    """Works like `blocking`, and converts the result."""

    def call(self: Wrapper[Any], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return wrap(self._portal, self._portal.run(lambda: method(self._inner, *args, **kwargs)))

    functools.update_wrapper(call, method)
    return call


async def in_thread[T](function: Callable[[], T]) -> T:
    """Runs a function on a thread of its own. A pool would limit the number of open streams."""
    future: concurrent.futures.Future[T] = concurrent.futures.Future()

    def run() -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(function())
            except (SystemExit, KeyboardInterrupt, StopIteration) as error:
                # An event loop cannot pass these on.
                future.set_exception(RuntimeError(f"the thread ended with {error!r}"))
            except BaseException as error:  # noqa: BLE001 (raised again in the caller)
                future.set_exception(error)

    threading.Thread(target=contextvars.copy_context().run, args=[run], daemon=True).start()
    return await asyncio.wrap_future(future)
