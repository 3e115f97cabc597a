"""A blocking transport for httpx and httpx2, on top of the asyncio one."""

# Without this, `inspect.signature` would fail on the names that only type checkers import.
from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Self

import httpcore
import httpx

from .. import _http
from ._portal import Wrapper, current_portal

if TYPE_CHECKING:
    import httpx2

    class EitherTransport(httpx.BaseTransport, httpx2.BaseTransport):  # type: ignore[misc]
        """The type that clients of both libraries accept."""


class Transport:
    """Sends the requests of either library to agents."""

    def __init__(self, inner: _http.Transport) -> None:
        self._inner = inner

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        """Passes `isinstance`, as the asyncio transport does."""
        return httpx.BaseTransport

    def handle_request(self, request: Any) -> Any:
        library, portal, content = _http.module_of(request), current_portal(), request.stream
        if not isinstance(content, library.ByteStream):
            content = _Upload(content)
        response = portal.run(lambda: self._inner.send(request, content))
        response.stream = _http.combine(_Download, library.SyncByteStream)(portal, response.stream)
        stream = response.extensions["network_stream"]
        response.extensions["network_stream"] = _NetworkStream(portal, stream)
        return response

    def close(self) -> None:
        current_portal().release(self._inner.aclose)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _Upload:
    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = chunks

    async def __aiter__(self) -> AsyncIterator[bytes]:
        chunks = iter(self._chunks)
        while (chunk := await asyncio.to_thread(lambda: next(chunks, None))) is not None:
            yield chunk


class _Download(Wrapper[httpx.AsyncByteStream]):
    def __iter__(self) -> Iterator[bytes]:
        chunks = aiter(self._inner)
        with contextlib.suppress(StopAsyncIteration):
            while True:
                yield self._portal.run(chunks.__anext__)

    def close(self) -> None:
        self._portal.release(self._inner.aclose)


class _NetworkStream(Wrapper[httpcore.AsyncNetworkStream]):
    """The connection itself, which a WebSocket takes over."""

    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        return self._portal.run(lambda: self._inner.read(max_bytes, timeout))

    def write(self, buffer: bytes, timeout: float | None = None) -> None:
        self._portal.run(lambda: self._inner.write(buffer, timeout))

    def close(self) -> None:
        self._portal.release(self._inner.aclose)

    def get_extra_info(self, info: str) -> Any:
        return self._inner.get_extra_info(info)
