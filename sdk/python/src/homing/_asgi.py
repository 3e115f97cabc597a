"""Serves an ASGI application with uvicorn, on a private Unix socket that the daemon proxies to.

The daemon removes forged identity headers and sets the real ones (docs/reference/services.md).
"""

import annotationlib
import asyncio
import contextlib
import inspect
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

from . import _private_socket, errors
from ._extras import requiring
from ._tasks import cancel
from .models import PeerSummary

with requiring("serving an ASGI application", "uvicorn websockets"):
    import uvicorn

App = Callable[[Any, Any, Any], Awaitable[None]]
KEEP_ALIVE_SECONDS = 60
"""Longer than the daemon keeps idle connections, so that it never reuses a closing one."""
LIFESPAN_SECONDS = 30
"""How long the application's own shutdown may take once its requests have ended."""
SETTLE_SECONDS = 0.1
"""How long the daemon gets to pass on a request that it accepted before the withdrawal."""
SETTLE_SECONDS_MAX = 2
"""Limits that wait, because a WebSocket stays open until uvicorn shuts down."""
HOST = b"localhost:80"
"""The MCP SDK's check against DNS rebinding accepts `localhost` only with a port."""


class _Uvicorn(uvicorn.Server):
    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leaves signals to the program."""
        yield

    async def serve_on(self, listener: socket.socket) -> None:
        try:
            with contextlib.suppress(SystemExit):
                await self.serve([listener])
        finally:
            for server in self.servers if self.started else []:
                server.close()

    async def settle(self, timeout: float) -> None:
        """Waits for the daemon to close its connections, on which a request may be on its way."""
        deadline = time.monotonic() + min(timeout, SETTLE_SECONDS_MAX)
        while (left := deadline - time.monotonic()) > 0:
            await asyncio.sleep(min(left, SETTLE_SECONDS))
            if not self.server_state.connections:
                return

    def cut_requests(self) -> None:
        for request in self.server_state.tasks:
            request.cancel()
        for connection in list(self.server_state.connections):
            connection.transport.abort()


def check(app: App) -> None:
    """Raises `Usage` unless the application can be called as ASGI 3 specifies."""
    try:
        # Its annotations may name types that only a type checker imports.
        signature = inspect.signature(app, annotation_format=annotationlib.Format.FORWARDREF)
        signature.bind("scope", "receive", "send")
    except ValueError:
        pass  # Native code need not have a signature.
    except TypeError:
        raise errors.Usage(
            f"{app!r} is not an ASGI application",
            why="it cannot be called as app(scope, receive, send)",
            hint="pass the application object; wrap a WSGI one in asgiref.wsgi.WsgiToAsgi",
        ) from None


@contextlib.asynccontextmanager
async def running(app: App, directory: Path, time_left: Callable[[], float]) -> AsyncIterator[str]:
    """Runs the application, including its lifespan, and yields the path of its socket.

    Running requests get `time_left()` to finish, unless the task is cancelled.
    """
    closing = asyncio.get_running_loop().create_future()
    config = uvicorn.Config(
        _with_peer(_ending_subscriptions(app, closing)),
        interface="asgi3",
        log_config=None,
        proxy_headers=False,
        timeout_keep_alive=KEEP_ALIVE_SECONDS,
    )
    server = _Uvicorn(config)
    with _private_socket.listening(directory) as (listener, path):
        task = asyncio.create_task(server.serve_on(listener))
        try:
            while not server.started:
                if task.done():
                    raise errors.Internal(
                        "the ASGI application failed to start", hint="see its log"
                    )
                await asyncio.wait([task], timeout=0.01)
            yield str(path)
            closing.set_result(None)
            await server.settle(time_left())
            server.should_exit = True
            await asyncio.wait([task], timeout=time_left())
        finally:
            server.should_exit = True
            server.cut_requests()
            if not server.started:
                task.cancel()
            await asyncio.wait([task], timeout=LIFESPAN_SECONDS)
            await cancel([task])
            if not task.cancelled():
                task.result()


def _ending_subscriptions(app: App, closing: asyncio.Future[None]) -> App:
    """Ends MCP's notification streams on shutdown, since they never finish by themselves."""

    async def wrapped(scope: Any, receive: Any, send: Any) -> None:
        if scope["type"] != "http" or not _is_subscription(scope):
            return await app(scope, receive, send)
        response = asyncio.ensure_future(app(scope, receive, send))
        try:
            await asyncio.wait([response, closing], return_when=asyncio.FIRST_COMPLETED)
        finally:
            await cancel([response])
        if not response.cancelled():
            return response.result()
        with contextlib.suppress(RuntimeError):  # The response has not started.
            await send({"type": "http.response.body"})

    return wrapped


def _is_subscription(scope: Any) -> bool:
    headers = dict(scope["headers"])
    if scope["method"] == "GET":
        return b"mcp-session-id" in headers and b"last-event-id" not in headers
    return bool(headers.get(b"mcp-method") == b"subscriptions/listen")


def _with_peer(app: App) -> App:
    async def wrapped(scope: Any, receive: Any, send: Any) -> None:
        async def send_relocated(message: Any) -> None:
            if message["type"] == "http.response.start":
                headers = [_relocated(*header) for header in message.get("headers", [])]
                message = {**message, "headers": headers}
            await send(message)

        if scope["type"] != "lifespan":
            headers = {name: value.decode("latin-1") for name, value in scope["headers"]}
            peer = PeerSummary(
                node_id=headers[b"homing-peer-node-id"],
                address=headers[b"homing-peer-address"],
                name=headers.get(b"homing-peer-name"),
            )
            with_port = [_with_port(*header) for header in scope["headers"]]
            scope = {**scope, "peer": peer, "client": (peer.address, 0), "headers": with_port}
        await app(scope, receive, send_relocated)

    return wrapped


def _with_port(name: bytes, value: bytes) -> tuple[bytes, bytes]:
    is_local = (name, value) in ((b"host", b"localhost"), (b"origin", b"http://localhost"))
    return name, value.replace(b"localhost", HOST) if is_local else value


def _relocated(name: bytes, value: bytes) -> tuple[bytes, bytes]:
    """Undoes `_with_port` in a redirect, so that the daemon recognises and rewrites it."""
    is_local = name.lower() == b"location" and value.startswith(b"http://" + HOST + b"/")
    return name, value.replace(HOST, b"localhost", 1) if is_local else value
