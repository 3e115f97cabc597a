"""Services that last as long as this program holds them."""

import asyncio
import dataclasses
import os
import weakref
from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager
from typing import Self

from . import errors
from ._acceptor import excusing_this_handler
from ._api import Api
from ._feed import logger
from ._program import program_id
from ._tasks import Tasks, cancel, within

SHUTDOWN_SECONDS = 30
"""The default time for running requests to finish, which Kubernetes also gives a pod."""
SHUTDOWN_SECONDS_MAX = 600
"""The daemon's limit."""
CLEANUP_SECONDS = 10
"""How long a server that is being replaced may take to stop, beyond its shutdown timeout."""
SHARED_GROUP = "shared"

Running = AbstractAsyncContextManager[asyncio.Task[None]]
"""Registers a service and yields the task that holds it. Only a normal exit is graceful."""

_SERVERS: weakref.WeakValueDictionary[tuple[str, str], Server] = weakref.WeakValueDictionary()
"""This process's latest server for each socket and service."""
os.register_at_fork(after_in_child=_SERVERS.clear)


@dataclasses.dataclass(frozen=True)
class Offer:
    """How a service is held."""

    service: str
    handler_name: object
    """Stays the same when the code that defines the handler runs again."""
    shared: bool
    shutdown_timeout: float

    def __post_init__(self) -> None:
        if not 0 <= self.shutdown_timeout <= SHUTDOWN_SECONDS_MAX:
            raise errors.Usage(
                f"invalid shutdown_timeout {self.shutdown_timeout}",
                hint=f"pass between 0 and {SHUTDOWN_SECONDS_MAX} seconds",
            )

    @property
    def group(self) -> str:
        """The daemon lets the holders in one group take turns."""
        return SHARED_GROUP if self.shared else program_id()


class Server:
    """A running service, which registers itself again after a restart of the daemon."""

    def __init__(
        self, offer: Offer, running: Running, tasks: Tasks, handlers: Iterable[asyncio.Task[None]]
    ) -> None:
        self._offer, self._handlers = offer, handlers
        self._pid, self._loop = os.getpid(), asyncio.get_running_loop()
        self._started: asyncio.Future[None] = self._loop.create_future()
        self._closing: asyncio.Future[None] = self._loop.create_future()
        self._task = tasks.spawn(self._run(running))

    @property
    def service(self) -> str:
        """The service's name."""
        return self._offer.service

    def is_serving(self) -> bool:
        """Returns whether the server has not been closed."""
        return self._pid == os.getpid() and not self._closing.done() and not self._task.done()

    def close(self) -> None:
        """Withdraws the service. Running requests, stream handlers and A2A tasks continue."""
        if self.is_serving():
            self._closing.set_result(None)

    async def wait_closed(self) -> None:
        """Waits for the withdrawal, and then up to `shutdown_timeout` for running requests."""
        await self._wait()
        if self._task.done() and not self._task.cancelled():
            self._task.result()

    async def serve_forever(self) -> None:
        """Serves until the server is closed. Cancelling this closes it gracefully."""
        async with self:
            await self.wait_closed()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, failed: object, *_: object) -> None:
        self.close()
        await self.wait_closed()
        if failed and self._pid == os.getpid():
            await cancel(self._handlers)

    async def _run(self, running: Running) -> None:
        async with running as holder:
            self._started.set_result(None)
            await asyncio.wait([holder, self._closing], return_when=asyncio.FIRST_COMPLETED)
            if holder.done():
                holder.result()

    async def _wait(self) -> None:
        if self._pid == os.getpid():
            with excusing_this_handler():
                await asyncio.wait([self._task])

    async def _stop(self) -> None:
        self.close()
        await self._wait()


class Servers:
    """The servers of one client."""

    def __init__(self, api: Api, tasks: Tasks) -> None:
        self._api, self._tasks = api, tasks
        self._open: set[Server] = set()

    async def start(
        self, offer: Offer, running: Running, handlers: Iterable[asyncio.Task[None]] = ()
    ) -> Server:
        """Starts a server, in place of this process's earlier one for the service."""
        key = os.path.realpath(self._api.path), offer.service
        while (earlier := _SERVERS.get(key)) and not earlier._task.done():
            await self._replace(earlier, offer)
        server = _SERVERS[key] = Server(offer, running, self._tasks, handlers)
        self._open.add(server)
        server._task.add_done_callback(lambda _: self._open.discard(server))
        try:
            await asyncio.wait([server._started, server._task], return_when=asyncio.FIRST_COMPLETED)
        except BaseException:
            await cancel([server._task])
            raise
        if server._task.done():
            server._task.result()
        return server

    async def close(self) -> None:
        """Closes all servers and lets their running requests finish."""
        servers = list(self._open)
        for server in servers:
            server.close()
        for server in servers:
            await server._wait()

    async def _replace(self, earlier: Server, offer: Offer) -> None:
        if not earlier._loop.is_running():
            raise _taken(offer, "its event loop was stopped before the server was closed")
        if earlier.is_serving():
            if earlier in self._open and earlier._offer.handler_name != offer.handler_name:
                raise _taken(offer, "this client serves it with another handler")
            logger.warning("replacing this process's earlier server of %s", offer.service)

        async def stop() -> None:
            stopping = asyncio.run_coroutine_threadsafe(earlier._stop(), earlier._loop)
            try:
                await asyncio.wrap_future(stopping)
            except asyncio.CancelledError:
                # A loop that ends cancels its own tasks, which must not cancel our caller.
                if (task := asyncio.current_task()) and task.cancelling():
                    raise
                raise _taken(offer, "its event loop ended before the server was closed") from None

        # An application's shutdown must not undo the startup of its successor.
        patience = earlier._offer.shutdown_timeout + CLEANUP_SECONDS
        await within(patience, stop(), f"the earlier server of {offer.service} to stop")


def _taken(offer: Offer, why: str) -> errors.Error:
    hint = "close the earlier server, or choose another name"
    return errors.AlreadyExists(f"{offer.service} is already being served", why=why, hint=hint)
