"""Streams over a socket to the daemon (spec/22-local-api.md).

A Unix socket cannot be reset, so end of file alone does not prove a clean end:

* On end of file, we ask the daemon for the stream's outcome before telling the reader.
* We hand the daemon both ends of a socket pair, and keep the HTTP connection as a control socket.
  If this process dies, the control socket closes and the daemon resets the stream.

When descriptors are scarce, the HTTP connection itself carries the data.
"""

import asyncio
import contextlib
import socket
import sys
from ipaddress import IPv6Address
from typing import Any

from . import _descriptors, errors
from ._api import READ_BYTES, Api, Connection, Request, disconnected, get, receive, target
from ._streams import LIMIT_BYTES, Stream, aborted
from ._tasks import Tasks, backoff, cancel
from .models import IncomingStream, PeerSummary

LOOKUPS_MAX = 8
"""Concurrent requests about streams, each of which needs a descriptor."""
CLOSE_SECONDS_MAX = 30
"""How long closing a client waits for its streams to deliver their output."""
HTTP_CLIENT = "homing-http-client", "1"
SIGNAL = b"\0"
RECEIPT_REQUEST = b"\1"
NEEDS_RECEIPT = sys.platform == "darwin"
"""macOS may discard the input of a socket that is closed before the daemon has received it."""


class Tunnel:
    """Opens streams through one daemon, and owns them until they end."""

    def __init__(self, api: Api) -> None:
        self.api = api
        self.tasks = Tasks()
        self._streams: set[Stream] = set()
        self._lookups = asyncio.Semaphore(LOOKUPS_MAX)

    async def dial(
        self,
        peer: str,
        service: str,
        timeout: float | None = None,
        limit: int = LIMIT_BYTES,
        *,
        is_http: bool = False,
    ) -> SocketStream:
        """Opens a stream to a peer's service. If it `is_http`, the daemon routes each request."""
        timeout_ms = None if timeout is None else round(timeout * 1000)
        path = target("/v1/connect", peer=peer, service=service, timeout_ms=timeout_ms)
        connection = await self.api.connect()
        request = Request("POST", path, headers=(HTTP_CLIENT,) if is_http else ())
        stream = await self._upgrade(connection, request, limit)
        headers = connection.headers
        stream.describe(summary(headers["homing-peer"], headers.get("homing-peer-name")), service)
        return stream

    async def connect(
        self,
        peer: str,
        service: str,
        timeout: float | None = None,
        limit: int = LIMIT_BYTES,
        *,
        is_http: bool = False,
    ) -> SocketStream:
        """Opens a stream for the program's own bytes."""
        stream = await self.dial(peer, service, timeout, limit, is_http=is_http)
        if (protocol := stream.extra["protocol"]) in ("sessions", "datagrams"):
            stream.abort()
            hint = (
                "pass resume=True to open()" if protocol == "sessions" else "use `homing forward`"
            )
            raise errors.Usage(f"{service} on {peer} accepts only {protocol}", hint=hint)
        self.own(stream)
        return stream

    async def accept(self, incoming: IncomingStream, limit: int) -> SocketStream:
        """Accepts the stream that a listener's event announced."""
        request = Request("POST", target("/v1/streams/{}", incoming.id))
        stream = await self._upgrade(await self.api.connect(wait=False), request, limit)
        stream.describe(incoming.peer, incoming.service)
        stream.extra["fleets"] = incoming.fleets
        return stream

    async def lookup(self, request: Request) -> Any:
        """Sends a request about a stream, which does not outlive its daemon."""
        try:
            async with self._lookups:
                return await self.api.call(request, wait=False)
        except (errors.DaemonNotRunning, errors.NotFound) as error:
            raise _daemon_stopped() from error

    def own(self, stream: Stream) -> None:
        """Makes sure that a stream which the program uses ends with the client."""
        self._streams.add(stream)
        stream.finished.add_done_callback(lambda _: self._streams.discard(stream))

    async def close(self, failed: bool) -> None:
        """Ends all streams, aborting the open ones if the program failed."""
        for stream in list(self._streams):
            if failed and not stream.is_closing():
                stream.abort()
            stream.close()
        try:
            if pending := [stream.finished for stream in self._streams]:
                await asyncio.wait(pending, timeout=CLOSE_SECONDS_MAX)
            for stream in list(self._streams):
                stream.abort()
            if self.tasks:
                await asyncio.wait(self.tasks, timeout=1)
        finally:
            await cancel(self.tasks)

    async def _upgrade(self, connection: Connection, request: Request, limit: int) -> SocketStream:
        sock = connection.socket
        with connection.closed_on_error():
            if _descriptors.are_plentiful(sock):
                await connection.send(request, "homing-socket")
                data = await _hand_over(connection)
                return SocketStream(self, connection.headers, data, sock, limit)
            await connection.send(request, "homing-stream")
            stream = SocketStream(self, connection.headers, sock, None, limit)
            stream.reader.feed_data(connection.leftover)
            return stream


def summary(node_id: str, name: str | None) -> PeerSummary:
    """Describes the agent with a node ID."""
    address = str(IPv6Address(bytes.fromhex(f"fd{node_id[:30]}")))  # spec/01-identity.md
    return PeerSummary(node_id=node_id, address=address, name=name)


async def _hand_over(connection: Connection) -> socket.socket:
    if (connection.leftover or await receive(connection.socket, 1)) != SIGNAL:
        raise disconnected()
    ours, theirs = _descriptors.new_pair()
    message = RECEIPT_REQUEST if NEEDS_RECEIPT else SIGNAL
    with theirs, contextlib.ExitStack() as on_failure:
        on_failure.enter_context(ours)
        try:
            socket.send_fds(connection.socket, [message], [theirs.fileno(), ours.fileno()])
        except OSError as error:
            raise errors.StreamBroken(
                "cannot pass a socket to the daemon", why=str(error)
            ) from None
        if NEEDS_RECEIPT and await receive(connection.socket, 1) != SIGNAL:
            raise disconnected()
        on_failure.pop_all()
    ours.setblocking(False)
    return ours


class SocketStream(Stream):
    """A stream that breaks when either daemon stops."""

    def __init__(
        self,
        tunnel: Tunnel,
        headers: dict[str, str],
        data: socket.socket,
        control: socket.socket | None,
        limit: int,
    ) -> None:
        self.id = int(headers["homing-stream-id"])
        super().__init__({"stream_id": self.id, "protocol": headers["homing-protocol"]}, limit)
        self.input_ended = asyncio.Event()
        self._output_ended = asyncio.Event()
        self._tunnel, self._data, self._control = tunnel, data, control
        # Daemons without this header treat any byte on the control socket as an abort.
        self._can_detach = "homing-peer-address" in headers
        self._is_write_pending = False
        self._has_lost_output = False
        self.loop.add_reader(data.fileno(), self._receive)
        self._supervisor = tunnel.tasks.spawn(self._supervise())
        self._supervisor.add_done_callback(self._release)

    def describe(self, peer: PeerSummary, service: str) -> None:
        self.extra.update(peer=peer, peername=(peer.address, 0, 0, 0), service=service)

    def pause_reading(self) -> None:
        self._is_paused = True
        if not self.input_ended.is_set():
            self.loop.remove_reader(self._data.fileno())

    def resume_reading(self) -> None:
        self._is_paused = False
        if not self.input_ended.is_set():
            self.loop.add_reader(self._data.fileno(), self._receive)

    def abort(self) -> None:
        if self.finished.done() or self.failure:
            return
        self._is_closing = True
        self._fail(aborted())
        self._supervisor.remove_done_callback(self._release)
        self._end_input()
        self._end_output()
        self._supervisor.cancel()
        self._tunnel.tasks.spawn(self._reset()).add_done_callback(self._release)

    def _receive(self) -> bool:
        """Reads once, and returns whether there may be more."""
        try:
            data = self._data.recv(READ_BYTES)
        except BlockingIOError:
            return False
        except OSError:
            data = b""
        if not data:
            self._end_input()
        elif not self._is_closing:
            self.reader.feed_data(data)
        return bool(data)

    def _flush(self) -> None:
        if self.failure or self._has_lost_output:
            return
        try:
            if self._output:
                del self._output[: self._data.send(self._output)]
        except BlockingIOError:
            pass
        except OSError:
            self._has_lost_output = True
            self._read_rest()
            self._end_output()
            return
        self._watch_writable(bool(self._output))
        self._output_changed.set()
        if self._has_eof and not self._output:
            self._shut_down()
            self._end_output()

    def _shut_down(self) -> None:
        # macOS fails for a direction that has ended, and `SHUT_RDWR` then skips the other one.
        for direction in [socket.SHUT_RD, socket.SHUT_WR] if self._is_closing else [socket.SHUT_WR]:
            with contextlib.suppress(OSError):
                self._data.shutdown(direction)
        if self._is_closing and self._control and self._can_detach:
            # The daemon now delivers the rest even if this process exits.
            with contextlib.suppress(OSError):
                self._control.send(SIGNAL)
        elif self._is_closing and not self._control:
            # On macOS, only closing tells the daemon that nobody reads.
            self._read_rest()
            self._data.close()

    def _read_rest(self) -> None:
        while not self.input_ended.is_set() and self._receive():
            pass
        self._end_input()

    def _is_blocked(self, limit: int) -> bool:
        return self._has_lost_output or super()._is_blocked(limit)

    def _watch_writable(self, is_pending: bool) -> None:
        if is_pending and not self._is_write_pending:
            self.loop.add_writer(self._data.fileno(), self._flush)
        elif self._is_write_pending and not is_pending:
            self.loop.remove_writer(self._data.fileno())
        self._is_write_pending = is_pending

    def _end_input(self) -> None:
        if not self.input_ended.is_set():
            self.loop.remove_reader(self._data.fileno())
            self.input_ended.set()

    def _end_output(self) -> None:
        self._watch_writable(False)
        self._output_ended.set()

    async def _supervise(self) -> None:
        """Determines how each direction ended."""
        try:
            await self.input_ended.wait()
            if not self._is_closing:
                await self._is_complete()
                self.reader.end()
            await self._output_ended.wait()
            if not (self._control and await receive(self._control, 1) == SIGNAL):
                for delay in backoff():
                    if await self._is_complete():
                        break
                    await asyncio.sleep(delay)
            if self._has_lost_output:
                raise errors.StreamBroken("the peer closed the stream before all data was sent")
        except errors.Error as error:
            self._finish(error)
        else:
            self._finish(None)

    async def _is_complete(self) -> bool:
        """Returns whether both directions have ended. Raises if the stream broke."""
        with contextlib.suppress(OSError):
            if self._control and self._control.recv(1, socket.MSG_PEEK) == SIGNAL:
                return True
        outcome = await self._tunnel.lookup(get("/v1/streams/{}", self.id))
        if outcome["state"] != "broken":
            return bool(outcome["state"] == "closed")
        error = errors.Error.from_json(outcome["error"])
        raise _daemon_stopped() if isinstance(error, errors.DaemonNotRunning) else error

    async def _reset(self) -> None:
        await cancel([self._supervisor])
        with contextlib.suppress(errors.Error):
            await self._tunnel.lookup(Request("POST", target("/v1/streams/{}/abort", self.id)))

    def _release(self, _: object) -> None:
        self._end_input()
        self._end_output()
        self._data.close()
        if self._control:
            self._control.close()
        self._finish(aborted())


def _daemon_stopped() -> errors.Error:
    return errors.StreamBroken(
        "the stream broke",
        why="this agent's daemon stopped or restarted",
        hint="open it again, or pass resume=True on both sides",
    )
