"""Serves an ASGI application with uvicorn, on a private Unix socket that the daemon proxies to.

The daemon removes forged identity headers and sets the real ones (docs/expose.md).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any

from . import errors
from ._descriptors import private_directory
from .models import PeerSummary

try:
    import uvicorn
except ImportError as error:
    raise ImportError("serving an ASGI application needs uvicorn: pip install uvicorn") from error

App = Callable[[Any, Any, Any], Awaitable[None]]
SHUTDOWN_SECONDS = 5
KEEP_ALIVE_SECONDS = 60
"""Longer than the daemon keeps idle connections, so that it never reuses a closing one."""
HOST = b"localhost:80"
"""The MCP SDK's check against DNS rebinding accepts `localhost` only with a port."""


class _Uvicorn(uvicorn.Server):
    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Leaves signals to the program."""
        yield

    async def serve_without_exiting(self) -> None:
        with contextlib.suppress(SystemExit):
            await self.serve()


@contextlib.asynccontextmanager
async def running(app: App) -> AsyncIterator[str]:
    """Runs the application, including its lifespan, and yields the path of its socket."""
    with private_directory() as directory:
        path = f"{directory}/asgi.sock"
        config = uvicorn.Config(
            _with_peer(app),
            uds=path,
            interface="asgi3",
            log_config=None,
            proxy_headers=False,
            timeout_keep_alive=KEEP_ALIVE_SECONDS,
            timeout_graceful_shutdown=SHUTDOWN_SECONDS,
        )
        server = _Uvicorn(config)
        task = asyncio.create_task(server.serve_without_exiting())
        try:
            while not server.started:
                if task.done():
                    raise errors.Internal(
                        "the ASGI application failed to start", hint="see its log"
                    )
                await asyncio.wait([task], timeout=0.01)
            yield path
        finally:
            server.should_exit = True
            if not server.started:
                task.cancel()
            await task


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
