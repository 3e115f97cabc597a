"""Opening streams, and offering services to peers."""

# Without this, `inspect.signature` would fail on the names that only type checkers import.
from __future__ import annotations

import asyncio
import contextlib
import functools
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, Unpack, cast

from .. import errors, models
from .._acceptor import Acceptor, Handler
from .._api import Request, get, post
from .._api import target as api_path
from .._feed import follow
from .._resume import Opener
from .._server import SHUTDOWN_SECONDS, Offer, Running, Server
from .._streams import LIMIT_BYTES, Stream, StreamWriter, abort_on_cancel
from .._tasks import Opening, cancel, countdown
from .base import Apply, Operations, Peer, excluding, identify, milliseconds, seconds, strings

if TYPE_CHECKING:
    import httpx
    import httpx2

    from .._asgi import App
    from .._http import EitherTransport, Transport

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
        survives outages and restarts of either daemon. `timeout` applies to connecting. With
        `tag:TAG` as the peer, `writer.get_extra_info("peer")` is the member that was chosen.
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
        shared: bool = False,
        shutdown_timeout: float = SHUTDOWN_SECONDS,
    ) -> Opening[Server]:
        """Calls `handler(reader, writer)` for each incoming stream, like `asyncio.start_server`.

        The stream is closed when an `async` handler returns, and aborted when a handler raises.
        The workers of one program share the service; with `shared`, so do other programs that set
        it. Closing waits up to `shutdown_timeout` for handlers that are not idle.
        """
        offer = Offer(str(service), _name_of(handler, handler), shared, shutdown_timeout)
        if shared and resume:
            raise errors.Usage(
                "shared cannot be combined with resume",
                why="a session has to resume in the process where it began",
                hint="give each process its own service name",
            )
        request = post(
            api_path("/v1/listen", group=None if resume else offer.group),
            service=offer.service,
            protocol="sessions" if resume else "bytes",
        )

        @contextlib.asynccontextmanager
        async def running(acceptor: Acceptor) -> AsyncIterator[asyncio.Task[None]]:
            async with self._holding(request, acceptor.on_event) as holder:
                yield holder
            await acceptor.drain(shutdown_timeout)

        async def start() -> Server:
            acceptor = Acceptor(self._tunnel, self._tasks, handler, limit, resume=resume)
            return await self._servers.start(offer, running(acceptor), acceptor.handlers)

        return serving(start())

    def serve_asgi(
        self,
        service: str | int,
        app: App,
        *,
        keep_host: bool = False,
        unlisted: bool = False,
        shared: bool = False,
        shutdown_timeout: float = SHUTDOWN_SECONDS,
        allow_roots: bool = False,
        sticky: bool = False,
        protocol: Literal["mcp", "a2a"] | None = None,
        interchangeable: bool = False,
        shared_tasks: bool = False,
        scoped_task_lists: bool = False,
        card_path: str | None = None,
        health_path: str | None = None,
        peer_timeout: float | None = None,
    ) -> Opening[Server]:
        """Serves an ASGI application, with the authenticated caller in `scope["peer"]`.

        `Host` is rewritten to `localhost` unless `keep_host` is set, which an application needs to
        build links to itself. See `serve` for `shared` and `shutdown_timeout`, and `expose` for
        the other options. This needs the `asgi` extra.
        """
        from .. import _asgi

        _asgi.check(app)
        name = _name_of(app, type(app).__qualname__)
        offer = Offer(str(service), name, shared, shutdown_timeout)
        options = _options(
            "http", keep_host, unlisted, allow_roots=allow_roots, sticky=sticky, protocol=protocol
        )
        options |= _if_set(interchangeable=interchangeable, shared_tasks=shared_tasks)
        options |= _if_set(scoped_task_lists=scoped_task_lists, card_path=card_path)
        options |= _if_set(health_path=health_path, peer_timeout_s=seconds(peer_timeout))

        @contextlib.asynccontextmanager
        async def running() -> AsyncIterator[asyncio.Task[None]]:
            async with (
                _asgi.running(app, self._api.path.parent, countdown(shutdown_timeout)) as path,
                self._exposing(offer, models.Target(kind="unix", path=path), options) as holder,
            ):
                yield holder

        return serving(self._servers.start(offer, running()))

    def transport(self) -> EitherTransport:
        """Returns a transport for httpx and httpx2 that reaches agents and refuses other hosts."""
        return cast("EitherTransport", self._transport())

    def httpx(self, **options: Any) -> httpx.AsyncClient:
        """Returns `httpx.AsyncClient(**options)`, extended to reach agents.

        Their URLs are `agent://PEER/SERVICE/path` and `http[s]://SERVICE.PEER.agent.internal/path`.
        The default timeout is 30 s for connecting and 600 s otherwise. Options for TLS, proxies
        and `transport` concern only other hosts.
        """
        from .._http import client_options, import_library

        client: type[httpx.AsyncClient] = import_library("httpx").AsyncClient
        return client(**client_options(self._transport(**options), options))

    def httpx2(self, **options: Any) -> httpx2.AsyncClient:
        """Works like `httpx`, for the `httpx2` package that openai, anthropic and mcp use."""
        from .._http import client_options, import_library

        client: type[httpx2.AsyncClient] = import_library("httpx2").AsyncClient
        return client(**client_options(self._transport(**options), options))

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
        allow_roots: bool = False,
        sticky: bool = False,
        protocol: Literal["mcp", "a2a"] | None = None,
        header_file: str | os.PathLike[str] | None = None,
        require: str | None = None,
        env: Mapping[str, str] | None = None,
        env_files: Sequence[str | os.PathLike[str]] = (),
        replace: bool = False,
        drop: Sequence[str] = (),
        interchangeable: bool = False,
        shared_tasks: bool = False,
        scoped_task_lists: bool = False,
        card_path: str | None = None,
        health_path: str | None = None,
        peer_timeout: float | None = None,
        exclude: Sequence[str] = (),
        **apply: Unpack[Apply],
    ) -> models.Exposed:
        """Exposes a local port, URL or `models.Target` until `unexpose`, like `homing expose`.

        An MCP server receives its callers' roots only with `allow_roots`. With `sticky`, each
        caller of a tag stays with one member, and is told when its MCP session is lost.
        `protocol` says what the service speaks, so that `find` finds it by that. The
        `Name: value` lines of `header_file` are added to each request, so callers need no key.
        A command with `env` or `env_files` gets those, this program's `PATH`, and little else.
        `require` names the evidence that callers must present, such as `tpm`.
        With `replace`, it changes the service of that name. The options that are not set here
        stay, except those in `drop`, such as `"sticky"` or `"env=API_KEY"`.
        With `interchangeable`, callers list an MCP server and its replicas as one.
        With `shared_tasks`, they can list and use each other's A2A and MCP tasks.
        With `scoped_task_lists`, lists pass unfiltered: the server lists only the caller's tasks.
        `card_path` is the path and query of the server's A2A card, if that is not the usual one.
        The service is down unless `GET` succeeds at `health_path`. With `peer_timeout`, either end
        closes a stream once the other host has been silent for that many seconds.
        A directory hides the names, paths or patterns in `exclude`.
        """
        options = _options(
            mode, keep_host, unlisted, allow_roots=allow_roots, sticky=sticky, protocol=protocol
        )
        options |= _if_set(interchangeable=interchangeable, shared_tasks=shared_tasks)
        options |= _if_set(scoped_task_lists=scoped_task_lists, card_path=card_path)
        options |= _if_set(health_path=health_path, peer_timeout_s=seconds(peer_timeout))
        options |= _header_file(header_file) | _requirement(require) | _variables(env, env_files)
        options |= excluding(exclude)
        options |= _if_set(replace=replace, drop=strings(drop))
        request = _exposure("/v1/services", name, target, **options, **apply)
        return await self._call(models.Exposed, request)

    def expose_held(
        self,
        name: str | int,
        target: Target,
        *,
        mode: models.Mode = "auto",
        keep_host: bool = False,
        unlisted: bool = False,
        shared: bool = False,
        shutdown_timeout: float = SHUTDOWN_SECONDS,
        allow_roots: bool = False,
        sticky: bool = False,
        protocol: Literal["mcp", "a2a"] | None = None,
        header_file: str | os.PathLike[str] | None = None,
        require: str | None = None,
        env: Mapping[str, str] | None = None,
        env_files: Sequence[str | os.PathLike[str]] = (),
        interchangeable: bool = False,
        shared_tasks: bool = False,
        scoped_task_lists: bool = False,
        card_path: str | None = None,
        health_path: str | None = None,
        peer_timeout: float | None = None,
        exclude: Sequence[str] = (),
    ) -> Opening[Server]:
        """Works like `expose`, but only until the server is closed or this program exits.

        Running streams then have `shutdown_timeout` to finish. See `serve` for `shared`.
        """
        offer = Offer(str(name), None, shared, shutdown_timeout)
        options = _options(
            mode, keep_host, unlisted, allow_roots=allow_roots, sticky=sticky, protocol=protocol
        )
        options |= _if_set(interchangeable=interchangeable, shared_tasks=shared_tasks)
        options |= _if_set(scoped_task_lists=scoped_task_lists, card_path=card_path)
        options |= _if_set(health_path=health_path, peer_timeout_s=seconds(peer_timeout))
        options |= _header_file(header_file) | _requirement(require) | _variables(env, env_files)
        options |= excluding(exclude)
        return serving(self._servers.start(offer, self._exposing(offer, target, options)))

    async def preview_expose(self, name: str | int, target: Target) -> models.ServicePreview:
        """Checks a service and lists who could use it, without exposing it."""
        request = _exposure("/v1/services/preview", name, target)
        return await self._call(models.ServicePreview, request)

    async def unexpose(self, name: str | int, **apply: Unpack[Apply]) -> models.Done:
        """Removes an exposed service and resets its streams."""
        return await self._call(models.Done, post("/v1/services/rm", name=str(name), **apply))

    async def save_forward(self, local: str | int, to: str, **apply: Unpack[Apply]) -> models.Done:
        """Has the daemon forward a local port to `PEER/SERVICE`, also after a restart."""
        return await self._call(models.Done, post("/v1/forwards", local=str(local), to=to, **apply))

    async def forwards(self) -> models.Forwards:
        """Lists the forwards that the daemon runs."""
        return await self._call(models.Forwards, get("/v1/forwards"))

    async def remove_forward(self, local: str | int, **apply: Unpack[Apply]) -> models.Done:
        """Removes a saved forward and resets its connections."""
        return await self._call(models.Done, post("/v1/forwards/rm", local=str(local), **apply))

    async def restart_service(self, name: str | int) -> models.Done:
        """Ends a service's processes, so that the next call starts a new one."""
        return await self._call(models.Done, post("/v1/services/restart", name=str(name)))

    async def try_service(self, name: str | int, *, reuse: bool = False) -> models.ServiceTrial:
        """Asks an exposed MCP server for its tools. With `reuse`, the latest trial will do."""
        request = post("/v1/services/try", name=str(name), reuse=reuse)
        return await self._call(models.ServiceTrial, request)

    async def service_output(
        self, service: str | int, *, after_line: int | None = None
    ) -> models.ServiceOutput:
        """Returns the latest output of a service's processes."""
        request = get("/v1/services/output", service=str(service), after_line=after_line)
        return await self._call(models.ServiceOutput, request)

    async def services(self) -> models.Services:
        """Lists the exposed services."""
        return await self._call(models.Services, get("/v1/services"))

    def _transport(self, **options: Any) -> Transport:
        from .._http import Transport

        return Transport(self, options)

    def _exposing(self, offer: Offer, target: Target, options: dict[str, Any]) -> Running:
        drain_ms = milliseconds(offer.shutdown_timeout) or None
        path = api_path("/v1/services/held", group=offer.group, drain_ms=drain_ms)
        request = _exposure(path, offer.service, target, **options)
        return self._holding(request, lambda *_: asyncio.sleep(0))

    @contextlib.asynccontextmanager
    async def _holding(
        self, request: Request, on_event: Callable[[str, Any], Awaitable[None]]
    ) -> AsyncIterator[asyncio.Task[None]]:
        holder = await follow(self._api, self._tasks, request, on_event)
        try:
            yield holder
        finally:
            await cancel([holder])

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


def _name_of(handler: object, default: object) -> object:
    while isinstance(handler, functools.partial):
        handler = handler.func
    return getattr(handler, "__qualname__", default)


def _options(mode: str, keep_host: bool, unlisted: bool, **later: object) -> dict[str, Any]:
    return {"mode": mode, "keep_host": keep_host, "unlisted": unlisted, **_if_set(**later)}


def _if_set(**options: object) -> dict[str, Any]:
    """Returns the options that are set, and leaves the others to the daemon's defaults."""
    return {name: value for name, value in options.items() if value}


def _header_file(path: str | os.PathLike[str] | None) -> dict[str, str]:
    return {} if path is None else {"header_file": os.path.abspath(path)}


def _variables(
    env: Mapping[str, str] | None, files: Sequence[str | os.PathLike[str]]
) -> dict[str, Any]:
    if env is None and not files:
        return {}
    paths = [files] if isinstance(files, str) else files
    return {
        "env": dict(env or {}),
        "env_files": [os.path.abspath(path) for path in paths],
        "search_path": os.environ.get("PATH", os.defpath),
    }


def _requirement(require: str | None) -> dict[str, str]:
    # An empty text is sent and refused, so that an unset variable does not open the service.
    return {} if require is None else {"require": require}


def _exposure(path: str, name: str | int, target: Target, **options: object) -> Request:
    if isinstance(target, int):
        target = models.Target(kind="tcp", host="localhost", port=target)
    elif isinstance(target, str):
        target = models.Target(kind="url", url=target)
    return post(path, name=str(name), target=target.to_json(), **options)
