"""A blocking httpx transport on top of the asyncio one."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import cast

import httpx

from ._portal import Wrapper


class Transport(Wrapper[httpx.AsyncBaseTransport], httpx.BaseTransport):
    def handle_request(self, request: httpx.Request) -> httpx.Response:
        if not isinstance(request.stream, httpx.ByteStream):
            request = httpx.Request(
                request.method,
                request.url,
                headers=request.headers,
                stream=_Upload(cast(httpx.SyncByteStream, request.stream)),
                extensions=request.extensions,
            )
        response = self._portal.run(lambda: self._inner.handle_async_request(request))
        response.stream = _Download(self._portal, cast(httpx.AsyncByteStream, response.stream))
        return response

    def close(self) -> None:
        self._portal.run(self._inner.aclose)


class _Upload(httpx.AsyncByteStream):
    def __init__(self, chunks: Iterable[bytes]) -> None:
        self._chunks = chunks

    async def __aiter__(self) -> AsyncIterator[bytes]:
        chunks = iter(self._chunks)
        while (chunk := await asyncio.to_thread(lambda: next(chunks, None))) is not None:
            yield chunk


class _Download(Wrapper[httpx.AsyncByteStream], httpx.SyncByteStream):
    def __iter__(self) -> Iterator[bytes]:
        chunks = aiter(self._inner)
        with contextlib.suppress(StopAsyncIteration):
            while True:
                yield self._portal.run(chunks.__anext__)

    def close(self) -> None:
        self._portal.run(self._inner.aclose)
