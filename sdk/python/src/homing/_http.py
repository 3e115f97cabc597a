"""HTTP/1.1 over streams, for both `httpx` and `httpx2`."""

# Without this, `inspect.signature` would fail on the names that only type checkers import.
from __future__ import annotations

import asyncio
import contextlib
import functools
import importlib
import weakref
from collections.abc import AsyncIterable, AsyncIterator, Callable, Coroutine, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Self

import httpcore
import httpx

from . import errors
from ._extras import requiring
from ._holders import Holders
from ._operations.base import Operations
from ._tasks import within
from ._tunnel import SocketStream, Tunnel, summary
from ._urls import PATTERNS, Route, route

if TYPE_CHECKING:
    import httpx2

    class EitherTransport(httpx.AsyncBaseTransport, httpx2.AsyncBaseTransport):  # type: ignore[misc]
        """The type that clients of both libraries accept."""


LIMITS = httpx.Limits(max_connections=1_024, max_keepalive_connections=32, keepalive_expiry=5)
CONNECT_SECONDS = 30
"""Longer than httpx's default, because connecting may include a lookup and NAT traversal."""
RESPONSE_SECONDS = 600
"""What openai and anthropic allow a model. They adopt the timeout of the client that they get."""
TIMEOUT = CONNECT_SECONDS, RESPONSE_SECONDS, RESPONSE_SECONDS, RESPONSE_SECONDS
"""The connect, read, write and pool timeouts, in a form that both libraries accept."""
VERDICT_SECONDS = 1
"""How much longer than the connect timeout we wait for the daemon, whose error names the cause."""
_CORE_ERRORS = httpcore.TimeoutException, httpcore.NetworkError, httpcore.ProtocolError


def import_library(name: str) -> Any:
    """Returns the module `httpx` or `httpx2`."""
    with requiring(f"{name}()", name):
        return importlib.import_module(name)


def module_of(request: object) -> Any:
    """Returns the module whose client made the request, and whose types it expects back."""
    return httpx if isinstance(request, httpx.Request) else import_library("httpx2")


@functools.cache
def combine(implementation: type, interface: type) -> Any:
    """Returns a class that passes a library's `isinstance` check for one of its interfaces."""
    return type(implementation.__name__, (implementation, interface), {})


def client_options(transport: object, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the arguments for a client that sends agent URLs to `transport`."""
    mounts = dict.fromkeys(PATTERNS, transport) | dict(options.get("mounts") or {})
    return {"timeout": TIMEOUT, **options, "mounts": mounts}


def _when_dropped(owner: object, cleanup: Callable[[], object]) -> Callable[[], object]:
    """Runs `cleanup` on this loop once the owner is collected. Calling the result cancels that."""
    loop = asyncio.get_running_loop()

    def schedule() -> None:
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            loop.call_soon_threadsafe(cleanup)

    finalizer = weakref.finalize(owner, schedule)
    finalizer.atexit = False
    return finalizer.detach


async def _connecting[T](work: Coroutine[Any, Any, T], timeout: float | None) -> T:
    """Applies the connect timeout, also while the daemon is down."""
    with _raising(httpcore.ConnectError, httpcore.ConnectTimeout):
        patience = None if timeout is None else timeout + VERDICT_SECONDS
        return await within(patience, work, "this agent's daemon")


@contextlib.contextmanager
def _raising(on_error: type[Exception], on_timeout: type[Exception]) -> Iterator[None]:
    try:
        yield
    except errors.Error as error:
        # The pool drops `__cause__`, so the error travels as the argument.
        raise (on_timeout if isinstance(error, errors.Timeout) else on_error)(error) from None


class _NetworkStream(httpcore.AsyncNetworkStream):
    def __init__(self, stream: SocketStream) -> None:
        self._stream = stream
        # The tunnel owns the stream, so it would outlive an HTTP client that nobody closes.
        self._cancel_cleanup = _when_dropped(self, stream.abort)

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
        self._cancel_cleanup()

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
        service, _slash, peer = host.rpartition("/")[0].partition("/")

        async def connect() -> _NetworkStream:
            return _NetworkStream(await self._tunnel.connect(peer, service, timeout, is_http=True))

        return await _connecting(connect(), timeout)


class _Body:
    """A response body. Like httpx's own, a second iteration continues where the first stopped."""

    def __init__(self, response: httpcore.Response, library: Any, tunnel: Tunnel) -> None:
        self._response, self._library = response, library
        # The pool would keep the connection of a response that nobody reads or closes.
        self._cancel_cleanup = _when_dropped(self, lambda: tunnel.tasks.spawn(response.aclose()))

    async def __aiter__(self) -> AsyncIterator[bytes]:
        assert isinstance(self._response.stream, AsyncIterable), "the pool is asynchronous"
        with _translated(self._library):
            async for chunk in self._response.stream:
                yield chunk

    async def aclose(self) -> None:
        await self._response.aclose()
        self._cancel_cleanup()


class Transport:
    """Sends the requests of either library to agents."""

    def __init__(
        self, client: Operations, options: Mapping[str, Any], router: Callable[[str], Route] = route
    ) -> None:
        """`options` are those of an httpx client; the ones about connections apply."""
        self._client, self._router = client, router
        limits = options.get("limits", LIMITS)
        self._new_pool = functools.partial(
            httpcore.AsyncConnectionPool,
            max_connections=limits.max_connections,
            max_keepalive_connections=limits.max_keepalive_connections,
            keepalive_expiry=limits.keepalive_expiry,
            http1=options.get("http1", True),
            http2=options.get("http2", False),
        )
        self._pools: dict[Tunnel, httpcore.AsyncConnectionPool] = {}
        self._holders = Holders()

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Passes `isinstance`. A subclass would not do: anthropic refuses those of httpx."""
        return httpx.AsyncBaseTransport

    async def handle_async_request(self, request: Any) -> Any:
        return await self.send(request, request.stream)

    async def send(self, request: Any, content: AsyncIterable[bytes]) -> Any:
        library, tunnel = module_of(request), self._client._tunnel
        with _translated(library):
            timeout = request.extensions.get("timeout", {}).get("connect")
            where = await _connecting(self._route(request), timeout)
            generation = await _connecting(
                self._holders.generation(tunnel.api, where.peer), timeout
            )
            try:
                response = await self._send(request, content, where, generation)
            except httpcore.ReadError, httpcore.RemoteProtocolError:
                # A pooled stream may predate a restart (RFC 9112, section 9.3.1).
                has_body = {"content-length", "transfer-encoding"} & request.headers.keys()
                if has_body or request.method not in ("GET", "HEAD", "OPTIONS"):
                    raise
                response = await self._send(request, content, where, generation)
        connection = response.extensions["network_stream"]
        peer = connection.get_extra_info("peer")
        if not where.is_tag:
            self._holders.note(where.peer, peer.node_id)
        result = library.Response(
            response.status,
            headers=response.headers,
            stream=combine(_Body, library.AsyncByteStream)(response, library, tunnel),
            extensions={**response.extensions, "peer": peer},
        )
        # The daemon routes each request to a tag, and only then vouches for these headers.
        member = result.headers.get("homing-replica-id", peer.node_id)
        if where.is_tag and member != peer.node_id:
            name = result.headers.get("homing-replica")
            result.extensions["peer"] = summary(member, None if name == member else name)
        if request.url.scheme == "agent" and (location := result.headers.get("location")):
            result.headers["location"] = where.resolve(location)
        return result

    async def aclose(self) -> None:
        await self._pool.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    @property
    def _pool(self) -> httpcore.AsyncConnectionPool:
        """The pool of this process. In a forked child, the client has a new tunnel."""
        if (tunnel := self._client._tunnel) not in self._pools:
            self._pools[tunnel] = self._new_pool(network_backend=_Backend(tunnel))
        return self._pools[tunnel]

    async def _route(self, request: Any) -> Route:
        where = self._router(str(request.url))
        return await self._holders.route(self._client._tunnel.api, where)

    async def _send(
        self, request: Any, content: AsyncIterable[bytes], where: Route, generation: int
    ) -> httpcore.Response:
        headers = request.headers.copy()
        if request.url.scheme == "agent":
            headers["host"] = where.host
        if request.method == "GET" and request.url.scheme != "http":
            # The serving daemon writes this into an A2A card, so that it leads back to the agent.
            headers["homing-base"] = where.base
        # The pool keeps connections by host, so a name's new holder gets new ones.
        host = f"{where.service}/{where.peer}/{generation}"
        url = httpcore.URL(scheme="http", host=host, target=where.target)
        return await self._pool.handle_async_request(
            httpcore.Request(
                request.method,
                url,
                headers=headers.raw,
                content=content,
                extensions=request.extensions,
            )
        )


@contextlib.contextmanager
def _translated(library: Any) -> Iterator[None]:
    """Raises the library's exception of the same name, caused by the `homing.Error` if any."""
    try:
        yield
    except _CORE_ERRORS as error:
        cause = next((each for each in error.args if isinstance(each, errors.Error)), error)
        raise getattr(library, type(error).__name__)(str(error)) from cause
