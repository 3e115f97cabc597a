"""Blocking streams, servers, subscriptions and messages."""

import asyncio
import weakref
from collections.abc import Callable, Coroutine, Iterable, Iterator
from typing import Any, NamedTuple, Self

from .. import _feed, _server, _streams, models
from .._operations import messages
from .._operations.services import StreamPair, release_stream
from .._tasks import within
from ._portal import Portal, Wrapper, blocking


class StreamReader(Wrapper[asyncio.StreamReader]):
    """The reading half of a stream. Iterating over it yields lines."""

    timeout: float | None = None
    """The seconds after which a read raises `Timeout`."""

    def read(self, n: int = -1) -> bytes:
        """Reads up to `n` bytes, or by default everything until the end."""
        return self._read(lambda: self._inner.read(n))

    def readline(self) -> bytes:
        """Reads one line, including its newline."""
        return self._read(self._inner.readline)

    def readexactly(self, n: int) -> bytes:
        """Reads exactly `n` bytes."""
        return self._read(lambda: self._inner.readexactly(n))

    def readuntil(self, separator: bytes = b"\n") -> bytes:
        """Reads up to and including the separator."""
        return self._read(lambda: self._inner.readuntil(separator))

    def at_eof(self) -> bool:
        """Returns whether the input has ended cleanly and been read."""
        return self._inner.at_eof()

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.readline, b"")

    def _read(self, read: Callable[[], Coroutine[Any, Any, bytes]]) -> bytes:
        return self._portal.run(lambda: within(self.timeout, read(), "data"))


class StreamWriter(Wrapper[_streams.StreamWriter]):
    """The writing half of a stream."""

    drain = blocking(_streams.StreamWriter.drain)
    wait_closed = blocking(_streams.StreamWriter.wait_closed)

    @property
    def peer(self) -> models.PeerSummary:
        """The authenticated peer."""
        return self._inner.peer

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Writes data, blocking while the buffer is full. Raises if the stream broke."""

        async def write() -> None:
            # Keep nothing in this process, which may exit at any time.
            self._inner.transport.set_write_buffer_limits(0)
            self._inner.write(data)
            await self._inner.drain()

        self._portal.run(write)

    def writelines(self, lines: Iterable[bytes]) -> None:
        """Writes each item, without adding newlines."""
        for line in lines:
            self.write(line)

    def write_eof(self) -> None:
        """Ends the output and leaves the input open."""
        self._portal.call(self._inner.write_eof)

    def close(self) -> None:
        """Closes both directions once the buffered output is sent."""
        self._portal.call(self._inner.close)

    def abort(self) -> None:
        """Resets the stream, so that the peer sees an error instead of end of file."""
        self._portal.call(self._inner.abort)

    def is_closing(self) -> bool:
        """Returns whether the stream is closed or being closed."""
        return self._inner.is_closing()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Returns a fact about the stream, such as `peer` or `service`."""
        return self._inner.get_extra_info(name, default)


class Stream(NamedTuple):
    """A reader and a writer. A `with` block closes the stream, or aborts it on an exception."""

    reader: StreamReader
    writer: StreamWriter

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failed: object, *_: object) -> None:
        pair = self.reader._inner, self.writer._inner
        self.writer._portal.release(lambda: release_stream(pair, bool(failed)))


def wrap_stream(portal: Portal, pair: StreamPair) -> Stream:
    return Stream(StreamReader(portal, pair[0]), StreamWriter(portal, pair[1]))


class Server(Wrapper[_server.Server]):
    """A service that runs in the background until it is closed."""

    wait_closed = blocking(_server.Server.wait_closed)

    @property
    def service(self) -> str:
        """The service's name."""
        return self._inner.service

    def is_serving(self) -> bool:
        """Returns whether the server has not been closed."""
        return self._inner.is_serving()

    def close(self) -> None:
        """Withdraws the service, and waits up to `shutdown_timeout` for running requests."""
        self.__exit__(None)

    def serve_forever(self) -> None:
        """Serves until the server is closed. Ctrl-C closes it gracefully."""
        with self:
            self.wait_closed()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failed: object, *_: object) -> None:
        self._portal.release(lambda: self._inner.__aexit__(failed))


class Subscription[T](Wrapper[_feed.Subscription[Any]], Iterator[T]):
    """An iterator of messages or events, which is subscribed until it is closed or dropped."""

    def __init__(
        self, portal: Portal, inner: _feed.Subscription[Any], convert: Callable[[Any], T]
    ) -> None:
        super().__init__(portal, inner)
        self._convert = convert
        weakref.finalize(self, portal.submit, inner.close).atexit = False

    def __next__(self) -> T:
        try:
            return self._convert(self._portal.run(self._inner.__anext__))
        except StopAsyncIteration:
            raise StopIteration from None

    def receive(self, timeout: float | None = None) -> T:
        """Returns the next item. After a `Timeout`, the subscription can still be used."""
        return self._convert(self._portal.run(lambda: self._inner.receive(timeout)))

    def close(self) -> None:
        """Unsubscribes, and ends any loop over the subscription."""
        self._portal.release(self._inner.close)

    def __enter__(self) -> Subscription[T]:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Message(messages.BaseMessage):
    """A received message, which stays in the inbox until it is acknowledged."""

    def ack(self) -> None:
        """Removes the message from the inbox."""
        self._acknowledge()


def wrap_messages(
    portal: Portal, inner: _feed.Subscription[messages.Message]
) -> Subscription[Message]:
    def convert(message: messages.Message) -> Message:
        fields: dict[str, Any] = {**vars(message), "_acknowledge": lambda: portal.run(message.ack)}
        return Message(**fields)

    return Subscription(portal, inner, convert)


def wrap_events[T](portal: Portal, inner: _feed.Subscription[T]) -> Subscription[T]:
    return Subscription(portal, inner, lambda event: event)
