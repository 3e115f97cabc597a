"""Opening streams, and offering services to peers."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

from .. import errors, models
from .._api import Request, get, post
from .._feed import follow
from .._resume import Opener
from .._server import Acceptor, Handler, Server
from .._streams import LIMIT_BYTES, Stream, StreamWriter, abort_on_cancel
from .._tasks import Opening, cancel
from .base import Operations, Peer, identify

if TYPE_CHECKING:
    import httpx

    from .._asgi import App

StreamPair = tuple[asyncio.StreamReader, StreamWriter]
Target = int | str | models.Target


class ServiceOperations(Operations):
    def open(
        self,
        peer: Peer,
        service: str | int,
        *,
        resume: bool = False,
        timeout: float = 10,
        limit: int = LIMIT_BYTES,
    ) -> Opening[StreamPair]:
        """Opens a stream and returns a reader and a writer, like `asyncio.open_connection`.

        The stream is aborted if the calling task is cancelled. With `resume` on both sides, it
        survives outages and restarts of either daemon. `timeout` applies to connecting.
        """

        async def start() -> StreamPair:
            connect = self._open_session if resume else self._tunnel.connect
            stream = await connect(identify(peer), str(service), timeout, limit)
            abort_on_cancel(stream)
            return stream.reader, StreamWriter(stream)

        return Opening(start(), release_stream)

    def serve(
        self,
        service: str | int,
        handler: Handler,
        *,
        resume: bool = False,
        limit: int = LIMIT_BYTES,
    ) -> Opening[Server]:
        """Calls `handler(reader, writer)` for each incoming stream, like `asyncio.start_server`.

        The stream is closed when an `async` handler returns, and aborted when a handler raises.
        """

        async def start() -> Server:
            acceptor = Acceptor(self._tunnel, self._tasks, handler, limit, resume=resume)
            protocol = "sessions" if resume else "bytes"
            request = post("/v1/listen", service=str(service), protocol=protocol)
            task = await follow(self._api, self._tasks, request, acceptor.on_event)
            return Server(str(service), task, acceptor.handlers)

        return serving(start())

    def serve_asgi(
        self, service: str | int, app: App, *, keep_host: bool = False, unlisted: bool = False
    ) -> Opening[Server]:
        """Serves an ASGI application, with the authenticated caller in `scope["peer"]`.

        `Host` is rewritten to `localhost` unless `keep_host` is set. This needs the `asgi` extra.
        """
        from .._asgi import running

        async def run(ready: asyncio.Future[None]) -> None:
            async with running(app) as path:
                target = models.Target(kind="unix", path=path)
                server = await self.expose_held(
                    service, target, mode="http", keep_host=keep_host, unlisted=unlisted
                )
                ready.set_result(None)
                await server.serve_forever()

        async def start() -> Server:
            ready = asyncio.get_running_loop().create_future()
            task = self._tasks.spawn(run(ready))
            try:
                await asyncio.wait([ready, task], return_when=asyncio.FIRST_COMPLETED)
            except BaseException:
                await cancel([task])
                raise
            if task.done():
                task.result()
            return Server(str(service), task)

        return serving(start())

    def transport(self) -> httpx.AsyncBaseTransport:
        """Returns an httpx transport that reaches agents and refuses all other hosts."""
        from .._http import Transport

        return Transport(self._tunnel)

    def httpx(self, **options: Any) -> httpx.AsyncClient:
        """Returns `httpx.AsyncClient(**options)`, extended to reach agents.

        Their URLs are `agent://PEER/SERVICE/path` and `http[s]://SERVICE.PEER.agent.internal/path`.
        """
        from httpx import AsyncClient

        from .._http import client_options

        return AsyncClient(**client_options(self.transport(), options))

    async def stream_outcome(self, id: int) -> models.StreamOutcome:
        """Returns the state and byte counts of the stream `writer.get_extra_info("stream_id")`."""
        return await self._call(models.StreamOutcome, get("/v1/streams/{}", id))

    async def expose(
        self,
        name: str | int,
        target: Target,
        *,
        mode: models.Mode = "auto",
        keep_host: bool = False,
        unlisted: bool = False,
    ) -> models.Exposed:
        """Exposes a local port, URL or `models.Target` until `unexpose`, like `homing expose`."""
        request = _exposure(
            "/v1/services", name, target, mode=mode, keep_host=keep_host, unlisted=unlisted
        )
        return await self._call(models.Exposed, request)

    def expose_held(
        self,
        name: str | int,
        target: Target,
        *,
        mode: models.Mode = "auto",
        keep_host: bool = False,
        unlisted: bool = False,
    ) -> Opening[Server]:
        """Works like `expose`, but only until the server is closed or this program exits."""
        request = _exposure(
            "/v1/services/held", name, target, mode=mode, keep_host=keep_host, unlisted=unlisted
        )

        async def start() -> Server:
            task = await follow(self._api, self._tasks, request, lambda *_: asyncio.sleep(0))
            return Server(str(name), task)

        return serving(start())

    async def unexpose(self, name: str | int) -> models.Done:
        """Removes an exposed service and resets its streams."""
        return await self._call(models.Done, post("/v1/services/rm", name=str(name)))

    async def services(self) -> models.Services:
        """Lists the exposed services."""
        return await self._call(models.Services, get("/v1/services"))

    async def _open_session(self, peer: str, service: str, timeout: float, limit: int) -> Stream:
        carrier = await self._tunnel.dial(peer, service, timeout)
        if carrier.extra["protocol"] != "sessions":
            carrier.abort()
            raise errors.Usage(
                f"{service} on {peer} does not accept resumable streams",
                hint="serve it with resume=True or `homing listen --resume`",
            )
        return await Opener(self._tunnel, carrier, limit).open()


def serving(start: Coroutine[Any, Any, Server]) -> Opening[Server]:
    return Opening(start, Server.__aexit__)


async def release_stream(pair: StreamPair, failed: bool) -> None:
    _, writer = pair
    if failed:
        writer.abort()
    else:
        writer.close()
        await writer.wait_closed()


def _exposure(path: str, name: str | int, target: Target, **options: object) -> Request:
    if isinstance(target, int):
        target = models.Target(kind="tcp", host="localhost", port=target)
    elif isinstance(target, str):
        target = models.Target(kind="url", url=target)
    return post(path, name=str(name), target=target.to_json(), **options)
