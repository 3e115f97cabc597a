"""Runs the official MCP SDK's clients and servers through the tunnel. Needs the `mcp` extra."""

import contextlib
from collections.abc import AsyncIterator
from typing import Any, Protocol

from . import _http, errors
from ._client import Client, expect_async
from ._extras import requiring, requiring_version
from ._feed import logger
from ._holders import disambiguate
from ._server import SHUTDOWN_SECONDS, Server
from ._streams import Stream
from ._tasks import Opening
from ._urls import route
from .models import PeerSummary

with requiring_version("homing.mcp", "mcp", "2.3"), requiring("homing.mcp", "mcp uvicorn"):
    import anyio
    import httpx2
    from mcp.client.streamable_http import streamable_http_client
    from mcp.server.context import ServerRequestContext
    from mcp.server.lowlevel import Server as LowLevelServer
    from mcp.server.mcpserver import MCPServer
    from mcp.shared.message import SessionMessage
    from mcp_types import jsonrpc_message_adapter

__all__ = ["caller", "http_client", "serve", "transport"]

MESSAGE_BYTES_MAX = 16 * 1024 * 1024


class _ToolContext(Protocol):
    """The `Context` of the official SDK, or that of FastMCP."""

    @property
    def request_context(self) -> Any: ...


class _FastMCP(Protocol):
    def http_app(self) -> Any: ...


def caller(context: _ToolContext | ServerRequestContext[Any, Any]) -> PeerSummary:
    """Returns the authenticated agent whose request a tool or handler is answering."""
    request = getattr(getattr(context, "request_context", context), "request", None)
    if not isinstance(peer := getattr(request, "scope", {}).get("peer"), PeerSummary):
        raise errors.PermissionDenied(
            "the caller is not an authenticated agent",
            why="the request did not arrive through homing.mcp.serve() or serve_asgi()",
        )
    return peer


def http_client(me: Client, **options: Any) -> httpx2.AsyncClient:
    """Returns `me.httpx2(**options)`, which `streamable_http_client` expects."""
    return expect_async(me).httpx2(**options)


@contextlib.asynccontextmanager
async def transport(me: Client, url: str) -> AsyncIterator[Any]:
    """Returns a transport for `mcp.Client`, to `agent://PEER[/SERVICE[/path]]`.

    The default service is `mcp`, and it may be a Streamable HTTP or a stdio server. A server that
    was exposed by its port number needs the path. With `tag:TAG` as the peer, the session stays
    with one member. One with an HTTP server moves on when that member stops.
    """
    where = await disambiguate(expect_async(me)._tunnel.api, route(url, "mcp"))
    stream = await me._tunnel.connect(where.peer, where.service, limit=MESSAGE_BYTES_MAX)
    if stream.extra["protocol"] != "http" and where.target == "/":
        async with _stdio(stream) as streams:
            yield streams
        return
    stream.abort()
    async with (
        httpx2.AsyncClient(transport=me.transport(), timeout=_http.TIMEOUT) as client,
        streamable_http_client(where.url, http_client=client) as streams,
    ):
        yield streams


def serve(
    me: Client,
    server: MCPServer[Any] | LowLevelServer[Any] | _FastMCP,
    *,
    service: str = "mcp",
    shared: bool = False,
    shutdown_timeout: float = SHUTDOWN_SECONDS,
    **options: Any,
) -> Opening[Server]:
    """Serves `server.streamable_http_app(**options)` at `agent://NAME/SERVICE`.

    For a FastMCP server, that is `server.http_app(**options)`.

    See `Client.serve` for `shared` and `shutdown_timeout`. Sessions are kept in memory, so several
    processes need `stateless_http=True`.
    """
    if shared and not options.get("stateless_http"):
        raise errors.Usage(
            "shared needs stateless_http=True",
            why="a session's requests would reach processes that do not know it",
        )
    create_app = getattr(server, "http_app", None) or getattr(server, "streamable_http_app", None)
    if not create_app:
        raise errors.Usage(
            f"{server!r} is not a server of the MCP SDK or of FastMCP",
            hint="pass its ASGI application to serve_asgi() instead",
        )

    app = create_app(**options)
    # FastMCP may take the path from its settings.
    path = getattr(app.state, "path", options.get("streamable_http_path", "/mcp"))

    async def also_at_root(scope: Any, receive: Any, send: Any) -> None:
        if scope.get("path") == "/":
            scope = {**scope, "path": path, "raw_path": path.encode()}
        await app(scope, receive, send)

    return me.serve_asgi(
        service,
        also_at_root,
        shared=shared,
        shutdown_timeout=shutdown_timeout,
        # Under any other name, peers look for tools only if the protocol is stated.
        protocol=None if service == "mcp" else "mcp",
    )


@contextlib.asynccontextmanager
async def _stdio(stream: Stream) -> AsyncIterator[Any]:
    """Exchanges one JSON-RPC message per line."""
    to_client, from_server = anyio.create_memory_object_stream[SessionMessage | Exception]()
    to_server, from_client = anyio.create_memory_object_stream[SessionMessage]()

    async def read() -> None:
        with to_client, contextlib.suppress(anyio.BrokenResourceError):
            try:
                async for line in stream.reader:
                    await to_client.send(_parse(line))
            except (errors.Error, ValueError) as error:
                logger.warning("lost the connection to the MCP server: %s", error)

    async def write() -> None:
        with from_client, contextlib.suppress(errors.Error):
            async for item in from_client:
                text = item.message.model_dump_json(by_alias=True, exclude_unset=True)
                stream.write(text.encode() + b"\n")
                await stream.drain()

    with contextlib.closing(stream), from_server, to_server:
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(read)
            tasks.start_soon(write)
            yield from_server, to_server
            tasks.cancel_scope.cancel()


def _parse(line: bytes) -> SessionMessage | Exception:
    try:
        return SessionMessage(jsonrpc_message_adapter.validate_json(line, by_name=False))
    except ValueError as error:
        return error
