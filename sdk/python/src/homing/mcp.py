"""Runs the official MCP SDK's clients and servers through the tunnel. Needs the `mcp` extra."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from typing import Any

import anyio
import httpx2
from mcp.client.streamable_http import streamable_http_client
from mcp.server.lowlevel import Server as LowLevelServer
from mcp.server.mcpserver import MCPServer
from mcp.shared.message import SessionMessage
from mcp_types import jsonrpc_message_adapter

from . import _http, errors
from ._client import Client
from ._feed import logger
from ._server import Server
from ._streams import Stream
from ._tasks import Opening
from ._urls import route

__all__ = ["http_client", "serve", "transport"]

MESSAGE_BYTES_MAX = 16 * 1024 * 1024
TIMEOUT = httpx2.Timeout(30, read=300)
"""The MCP SDK's own defaults."""


class _Body(_http.Body, httpx2.AsyncByteStream):
    pass


class _Transport(_http.BaseTransport, httpx2.AsyncBaseTransport):
    httpx_module = httpx2
    body = _Body


def http_client(me: Client, **options: Any) -> httpx2.AsyncClient:
    """Works like `Client.httpx` for `httpx2`, which `streamable_http_client` expects."""
    options.setdefault("timeout", TIMEOUT)
    return httpx2.AsyncClient(**_http.client_options(_Transport(me._tunnel), options))


@contextlib.asynccontextmanager
async def transport(me: Client, url: str) -> AsyncIterator[Any]:
    """Returns a transport for `mcp.Client`, to `agent://PEER[/SERVICE[/path]]`.

    The default service is `mcp`, and it may be a Streamable HTTP or a stdio server. A server that
    was exposed by its port number needs the path.
    """
    where = await _http.disambiguate(me._tunnel, route(url, "mcp"))
    stream = await me._tunnel.connect(where.peer, where.service, limit=MESSAGE_BYTES_MAX)
    if stream.extra["protocol"] != "http" and where.target == "/":
        async with _stdio(stream) as streams:
            yield streams
        return
    stream.abort()
    async with (
        httpx2.AsyncClient(transport=_Transport(me._tunnel), timeout=TIMEOUT) as client,
        streamable_http_client(where.url, http_client=client) as streams,
    ):
        yield streams


def serve(
    me: Client,
    server: MCPServer[Any] | LowLevelServer[Any],
    *,
    service: str = "mcp",
    **options: Any,
) -> Opening[Server]:
    """Serves `server.streamable_http_app(**options)` at `agent://NAME/SERVICE`."""
    app = server.streamable_http_app(**options)
    path = options.get("streamable_http_path", "/mcp")

    async def also_at_root(scope: Any, receive: Any, send: Any) -> None:
        if scope.get("path") == "/":
            scope = {**scope, "path": path, "raw_path": path.encode()}
        await app(scope, receive, send)

    return me.serve_asgi(service, also_at_root)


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
