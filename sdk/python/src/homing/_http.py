"""HTTP/1.1 over streams, for both `httpx` and `httpx2`."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

import httpcore
import httpx

from . import errors
from ._api import get
from ._tasks import within
from ._tunnel import SocketStream, Tunnel
from ._urls import PATTERNS, Route, route

CONNECTIONS_MAX = 1_024
IDLE_CONNECTIONS_MAX = 32
IDLE_SECONDS = 5
TIMEOUT_SECONDS = 30
"""Longer than httpx's default, because connecting may include a lookup and NAT traversal."""
_CORE_ERRORS = httpcore.TimeoutException, httpcore.NetworkError, httpcore.ProtocolError


@contextlib.contextmanager
def _raising(on_error: type[Exception], on_timeout: type[Exception]) -> Iterator[None]:
    try:
        yield
    except errors.Error as error:
        # The pool drops `__cause__`, so the error travels as the argument.
        raise (on_timeout if isinstance(error, errors.Timeout) else on_error)(error) from None


async def disambiguate(tunnel: Tunnel, where: Route) -> Route:
    """Reads `A.B.agent.internal` as a member if B is a fleet, as the gateway does."""
    if where.as_member:
        with contextlib.suppress(errors.Usage):  # The daemon predates fleets.
            fleets = (await tunnel.api.call(get("/v1/fleets")))["fleets"]
            if any(fleet["name"] == where.peer for fleet in fleets):
                return where.as_member
    return dataclasses.replace(where, as_member=None)


class _NetworkStream(httpcore.AsyncNetworkStream):
    def __init__(self, stream: SocketStream) -> None:
        self._stream = stream

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        with _raising(httpcore.ReadError, httpcore.ReadTimeout):
            return await within(timeout, self._stream.reader.read(max_bytes), "the response")

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        with _raising(httpcore.WriteError, httpcore.WriteTimeout):
            self._stream.write(buffer)
            timeout = timeout if self._stream.get_write_buffer_size() else None
            await within(timeout, self._stream.drain(), "the peer to read the request")

    async def aclose(self) -> None:
        # HTTP has its own framing, and a reset makes the server cancel an unfinished request.
        self._stream.abort()

    def get_extra_info(self, info: str) -> Any:
        if info == "is_readable":
            return self._stream.input_ended.is_set()
        return self._stream.get_extra_info(info)


class _Backend(httpcore.AsyncNetworkBackend):
    def __init__(self, tunnel: Tunnel) -> None:
        self._tunnel = tunnel

    async def connect_tcp(
        self, host: str, port: int, timeout: float | None = None, *_: Any, **__: Any
    ) -> _NetworkStream:
        service, _slash, peer = host.partition("/")
        with _raising(httpcore.ConnectError, httpcore.ConnectTimeout):
            return _NetworkStream(await self._tunnel.connect(peer, service, timeout))


class Body:
    """A response body. Subclasses add the library's `AsyncByteStream`."""

    def __init__(self, response: httpcore.Response, httpx_module: Any) -> None:
        self._response, self._httpx_module = response, httpx_module

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with _translated(self._httpx_module):
            async for chunk in self._response.aiter_stream():
                yield chunk

    async def aclose(self) -> None:
        await self._response.aclose()


class BaseTransport:
    """Sends requests to agents. Subclasses add the library's `AsyncBaseTransport`."""

    httpx_module: Any
    body: type[Body]

    def __init__(self, tunnel: Tunnel, router: Callable[[str], Route] = route) -> None:
        self._tunnel, self._router = tunnel, router
        self._pool = httpcore.AsyncConnectionPool(
            network_backend=_Backend(tunnel),
            max_connections=CONNECTIONS_MAX,
            max_keepalive_connections=IDLE_CONNECTIONS_MAX,
            keepalive_expiry=IDLE_SECONDS,
        )

    async def handle_async_request(self, request: Any) -> Any:
        with _translated(self.httpx_module):
            with _raising(httpcore.ConnectError, httpcore.ConnectTimeout):
                where = await disambiguate(self._tunnel, self._router(str(request.url)))
            try:
                response = await self._send(request, where)
            except (httpcore.ReadError, httpcore.RemoteProtocolError):
                # A pooled stream may predate a restart (RFC 9112, section 9.3.1).
                has_body = {"content-length", "transfer-encoding"} & request.headers.keys()
                if has_body or request.method not in ("GET", "HEAD", "OPTIONS"):
                    raise
                response = await self._send(request, where)
        peer = response.extensions["network_stream"].get_extra_info("peer")
        result = self.httpx_module.Response(
            response.status,
            headers=response.headers,
            stream=self.body(response, self.httpx_module),
            extensions={**response.extensions, "peer": peer},
        )
        if request.url.scheme == "agent" and (location := result.headers.get("location")):
            result.headers["location"] = where.resolve(location)
        return result

    async def aclose(self) -> None:
        await self._pool.aclose()

    async def _send(self, request: Any, where: Route) -> httpcore.Response:
        headers = request.headers.copy()
        if request.url.scheme == "agent":
            headers["host"] = where.host
        url = httpcore.URL(scheme="http", host=f"{where.service}/{where.peer}", target=where.target)
        return await self._pool.handle_async_request(
            httpcore.Request(
                request.method,
                url,
                headers=headers.raw,
                content=request.stream,
                extensions=request.extensions,
            )
        )


@contextlib.contextmanager
def _translated(httpx_module: Any) -> Iterator[None]:
    """Raises the library's exception of the same name, caused by the `homing.Error` if any."""
    try:
        yield
    except _CORE_ERRORS as error:
        cause = next((each for each in error.args if isinstance(each, errors.Error)), error)
        raise getattr(httpx_module, type(error).__name__)(str(error)) from cause


class _HttpxBody(Body, httpx.AsyncByteStream):
    pass


class Transport(BaseTransport, httpx.AsyncBaseTransport):
    httpx_module = httpx
    body = _HttpxBody


def client_options(transport: object, options: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments for a client that sends agent URLs to `transport`."""
    mounts = dict.fromkeys(PATTERNS, transport) | dict(options.get("mounts") or {})
    return {"timeout": TIMEOUT_SECONDS, **options, "mounts": mounts}
