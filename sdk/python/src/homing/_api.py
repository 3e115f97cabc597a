"""HTTP/1.1 over the daemon's Unix socket.

Each request has its own connection, so nothing goes stale when the daemon restarts.
"""

import asyncio
import contextlib
import json
import socket
import time
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

import h11

from . import _descriptors, errors
from ._private_socket import is_bound
from ._sse import EventParser
from ._tasks import backoff

API_MAJOR = "1"
RESPONSE_BYTES_MAX = 256 * 1024 * 1024
READ_BYTES = 64 * 1024
BACKLOG_WAIT_SECONDS = 30


@dataclass(frozen=True)
class Request:
    """A request whose `target` includes the query."""

    method: str
    target: str
    body: Any = None
    headers: tuple[tuple[str, str], ...] = ()


def target(path: str, *segments: object, **query: object) -> str:
    """Fills the `{}` in a path, and appends the query parameters that are not `None`."""
    path = path.format(*(quote(str(segment), safe="") for segment in segments))
    spelt = {
        name: json.dumps(value) if isinstance(value, bool) else value
        for name, value in _present(query).items()
    }
    return f"{path}?{urlencode(spelt)}" if spelt else path


def get(path: str, /, *segments: object, **query: object) -> Request:
    """Builds a GET request."""
    return Request("GET", target(path, *segments, **query))


def post(path: str, /, *segments: object, **fields: object) -> Request:
    """Builds a POST request whose body has the fields that are not `None`."""
    return Request("POST", target(path, *segments), _present(fields))


def _present(fields: Mapping[str, object]) -> dict[str, object]:
    # `from_` stands for the keyword `from`.
    return {name.rstrip("_"): value for name, value in fields.items() if value is not None}


def _serialize(body: object) -> bytes:
    try:
        return json.dumps(body, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
    except (TypeError, ValueError) as error:
        raise errors.Usage("cannot convert the arguments to JSON", why=str(error)) from None


class Connection:
    """One request and its response."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        self.headers: dict[str, str] = {}
        self._loop = asyncio.get_running_loop()
        self._http = h11.Connection(h11.CLIENT)
        self._parser = EventParser()
        self._events: deque[tuple[str, bytes]] = deque()

    async def send(self, request: Request, upgrade: str | None = None) -> None:
        """Sends the request and reads the response headers, or raises the daemon's error."""
        body = b"" if request.body is None else _serialize(request.body)
        headers = [("host", "homing"), ("content-length", str(len(body))), *request.headers]
        if body:
            headers += [("content-type", "application/json")]
        if upgrade:
            headers += [("connection", "upgrade"), ("upgrade", upgrade)]
        try:
            head = h11.Request(method=request.method, target=request.target, headers=headers)
        except (h11.LocalProtocolError, UnicodeError) as error:
            raise errors.Usage(f"invalid request {request.target!r}", why=str(error)) from None
        parts = head, h11.Data(body), h11.EndOfMessage()
        data = b"".join(self._http.send(part) or b"" for part in parts)
        # The daemon may reject a request without reading all of it.
        with contextlib.suppress(ConnectionError):
            await self._loop.sock_sendall(self.socket, data)
        response = await self._next()
        if not isinstance(response, h11.Response | h11.InformationalResponse):
            raise disconnected()
        self.headers = {name.decode(): value.decode("latin-1") for name, value in response.headers}
        if (major := self.headers.get("homing-api", API_MAJOR)) != API_MAJOR:
            raise errors.VersionIncompatible(
                f"the daemon uses API version {major}, but this SDK uses {API_MAJOR}",
                hint="install matching versions, then run: homing restart",
            )
        if response.status_code >= 400:
            raise _error_of(response.status_code, await self.body())

    async def body(self) -> bytes:
        """Reads the whole response body."""
        body = bytearray()
        while isinstance(part := await self._next(), h11.Data):
            body += part.data
            if len(body) > RESPONSE_BYTES_MAX:
                raise errors.LimitReached(f"the response exceeds {RESPONSE_BYTES_MAX} bytes")
        return bytes(body)

    async def event(self) -> tuple[str, Any]:
        """Returns the name and data of the next event. Cancelling it loses nothing."""
        while not self._events:
            if not isinstance(part := await self._next(), h11.Data):
                raise disconnected()
            self._events.extend(self._parser.feed(part.data))
        name, data = self._events.popleft()
        if name == "error":
            raise _error_of(500, data)
        return name, json.loads(data)

    @property
    def leftover(self) -> bytes:
        """The bytes that arrived along with a `101` response."""
        return self._http.trailing_data[0]

    @contextlib.contextmanager
    def closed_on_error(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self.socket.close()

    async def _next(self) -> object:
        try:
            while (part := self._http.next_event()) is h11.NEED_DATA:
                self._http.receive_data(await receive(self.socket, READ_BYTES))
        except h11.RemoteProtocolError as error:
            raise disconnected() from error
        return part


class Api:
    """The local API of one daemon."""

    def __init__(self, path: Path, restart_timeout: float) -> None:
        self.path = path
        self.restart_timeout = restart_timeout
        self.is_closed = False

    async def connect(self, *, wait: bool = True) -> Connection:
        """Connects to the daemon, by default waiting for it to come back from a restart."""
        start, delays = time.monotonic(), backoff()
        while not self.is_closed:
            sock = _descriptors.new_socket()
            sock.setblocking(False)
            try:
                sock.connect(str(self.path))
            except OSError as error:
                sock.close()
                if time.monotonic() - start >= self._patience(error, wait):
                    raise self._unreachable(error) from None
            else:
                return Connection(sock)
            await asyncio.sleep(next(delays))
        raise errors.Usage("the client is closed", hint="call homing.connect() again")

    async def open(self, request: Request, *, wait: bool = True) -> Connection:
        """Sends a request and leaves its body to the caller."""
        connection = await self.connect(wait=wait)
        with connection.closed_on_error():
            await connection.send(request)
        return connection

    async def call(self, request: Request, *, wait: bool = True) -> Any:
        """Sends a request and returns the response as JSON or text."""
        with contextlib.closing(await self.open(request, wait=wait)) as connection:
            media_type = connection.headers.get("content-type", "")
            if media_type.startswith("text/event-stream"):
                raise errors.Usage(f"{request.target} responds with an event stream")
            body = await connection.body()
        return json.loads(body) if "json" in media_type else body.decode()

    def _patience(self, error: OSError, wait: bool) -> float:
        if isinstance(error, BlockingIOError) or (
            isinstance(error, ConnectionRefusedError) and is_bound(self.path)
        ):
            return BACKLOG_WAIT_SECONDS
        is_down = isinstance(error, FileNotFoundError | ConnectionError)
        return self.restart_timeout if wait and is_down else 0

    def _unreachable(self, error: OSError) -> errors.Error:
        if isinstance(error, FileNotFoundError | ConnectionError | BlockingIOError):
            return errors.DaemonNotRunning(
                f"no daemon is listening on {self.path}",
                hint="run `homing up`, or pass start=True to connect()",
            )
        kind = errors.PermissionDenied if isinstance(error, PermissionError) else errors.Usage
        return kind(
            f"cannot connect to {self.path}",
            why=error.strerror or str(error),
            hint="check HOMING_HOME and HOMING_SOCKET, and run as the daemon's user",
        )


async def receive(sock: socket.socket, size: int) -> bytes:
    """Reads from a socket, treating a reset as its end.

    `loop.sock_recv` would drop data that arrives together with a cancellation.
    """
    loop = asyncio.get_running_loop()
    while True:
        try:
            return sock.recv(size)
        except ConnectionError:
            return b""
        except BlockingIOError:
            readable, descriptor = asyncio.Event(), sock.fileno()
        loop.add_reader(descriptor, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(descriptor)


def disconnected() -> errors.Error:
    """Returns the error for a response that ended early."""
    return errors.DaemonNotRunning(
        "the daemon closed the connection",
        why="it stopped or restarted",
        hint="check it with: homing daemon status",
    )


def _error_of(status: int, body: bytes) -> errors.Error:
    try:
        return errors.Error.from_json(json.loads(body))
    except ValueError, KeyError, TypeError:
        kind = errors.Usage if status < 500 else errors.Internal
        why = body[:200].decode(errors="replace")
        return kind(f"the daemon responded with status {status}", why=why)
