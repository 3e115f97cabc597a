"""The asyncio reader, writer and transport interface that plain and resumable streams share."""

import asyncio
import contextlib
import time
from collections.abc import Iterator
from typing import Any

from . import errors
from .models import PeerSummary

LIMIT_BYTES = 64 * 1024
"""The default buffer limit, as in asyncio."""


class Reader(asyncio.StreamReader):
    """Delivers the data that arrived, then raises instead of ending if the stream broke."""

    task: asyncio.Task[Any] | None = None
    """The task that is waiting for input."""
    quiet_since = 0.0
    """When that task began to wait, or the latest input arrived."""
    _failure: errors.Error | None = None
    _has_ended = False

    def feed_data(self, data: Any) -> None:
        self.quiet_since = time.monotonic()
        super().feed_data(data)

    def end(self, failure: errors.Error | None = None) -> None:
        """Ends the input. Only the first call has an effect."""
        if not self._has_ended:
            self._has_ended, self._failure = True, failure
            self.feed_eof()

    def exception(self) -> Exception | None:
        return self._failure

    def at_eof(self) -> bool:
        return self._failure is None and super().at_eof()

    async def read(self, n: int = -1) -> bytes:
        with self._reading():
            data = await super().read(n)
        if self._failure and (n < 0 or (n > 0 and not data)):
            raise self._failure
        return data

    async def readexactly(self, n: int) -> bytes:
        with self._reading():
            return await super().readexactly(n)

    async def readuntil(self, separator: Any = b"\n") -> bytes:
        with self._reading():
            return await super().readuntil(separator)

    @contextlib.contextmanager
    def _reading(self) -> Iterator[None]:
        self.task, self.quiet_since = asyncio.current_task(), time.monotonic()
        try:
            yield
        except asyncio.IncompleteReadError:
            if self._failure:
                raise self._failure from None
            raise
        finally:
            self.task = None


class Stream(asyncio.Transport):
    """The state of a stream. Subclasses move the bytes."""

    def __init__(self, extra: dict[str, Any], limit: int) -> None:
        super().__init__(extra)
        self.extra = extra
        self.reader = Reader(limit)
        self.reader.set_transport(self)
        self.failure: errors.Error | None = None
        self.loop = asyncio.get_running_loop()
        self.finished: asyncio.Future[None] = self.loop.create_future()
        self._output = bytearray()
        self._low_water = self._high_water = LIMIT_BYTES
        self._output_changed = asyncio.Event()
        self._has_eof = False
        self._is_closing = False
        self._is_paused = False

    @property
    def peer(self) -> PeerSummary:
        peer: PeerSummary = self.extra["peer"]
        return peer

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self.failure or self._is_closing:
            return
        if self._has_eof:
            raise RuntimeError("cannot call write() after write_eof()")
        self._output += data
        self._flush()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self._has_eof = True
        if not self.finished.done():
            self._flush()

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self.reader.end(errors.StreamBroken("the stream was closed before its input ended"))
            self.write_eof()
            # Discard input while flushing: a peer that is blocked writing might never read.
            self.resume_reading()

    def is_closing(self) -> bool:
        return self._is_closing or self.finished.done()

    def is_reading(self) -> bool:
        return not self._is_paused and not self.is_closing()

    def get_write_buffer_size(self) -> int:
        return len(self._output)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        return self._low_water, self._high_water

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        high = max(LIMIT_BYTES, low or 0) if high is None else high
        low = high if low is None else low
        if not 0 <= low <= high:
            raise ValueError(f"high ({high}) must be >= low ({low}) must be >= 0")
        self._low_water, self._high_water = low, high
        self._output_changed.set()

    async def drain(self) -> None:
        if self._is_blocked(self._high_water):
            while self._is_blocked(self._low_water) and not self.finished.done():
                self._output_changed.clear()
                await self._output_changed.wait()
        if self.failure:
            raise self.failure
        if self._is_closing:
            raise errors.StreamBroken("the stream is closed")

    async def wait_closed(self) -> None:
        await asyncio.shield(self.finished)
        if self.failure:
            raise self.failure

    def _is_blocked(self, limit: int) -> bool:
        return self.get_write_buffer_size() > limit

    def _flush(self) -> None:
        """Sends as much as possible of the buffered output and its end."""
        raise NotImplementedError

    def _fail(self, failure: errors.Error) -> None:
        self.failure = self.failure or failure
        self.reader.end(self.failure)
        self._output.clear()
        self._output_changed.set()

    def _finish(self, failure: errors.Error | None) -> None:
        if not self.finished.done():
            if failure:
                self._fail(failure)
            self.finished.set_result(None)
            self._output_changed.set()


class StreamWriter(asyncio.StreamWriter):
    """An `asyncio.StreamWriter` that knows its peer and reports why a stream broke."""

    def __init__(self, stream: Stream) -> None:
        super().__init__(stream, asyncio.Protocol(), stream.reader, stream.loop)
        self._stream = stream

    @property
    def peer(self) -> PeerSummary:
        """The authenticated peer, also available as `get_extra_info("peer")`."""
        return self._stream.peer

    async def drain(self) -> None:
        """Waits until the write buffer has room. Raises if the stream broke."""
        await self._stream.drain()

    async def wait_closed(self) -> None:
        """Waits until the peer's daemon has all the data. Raises if the stream broke."""
        await self._stream.wait_closed()

    def abort(self) -> None:
        """Resets the stream, so that the peer sees an error instead of end of file."""
        self._stream.abort()

    def __del__(self, warnings: object = None) -> None:
        """Leaves the stream to its client: closing it here could pass off a part as the whole."""


def aborted() -> errors.Error:
    return errors.StreamBroken("this program aborted the stream")


def abort_on_cancel(stream: Stream) -> None:
    """Aborts the stream if the current task is cancelled without closing it."""
    if (task := asyncio.current_task()) is None:
        return

    def on_done(done: asyncio.Task[Any]) -> None:
        if done.cancelled() and not stream.is_closing():
            stream.abort()

    task.add_done_callback(on_done)
    stream.finished.add_done_callback(lambda _: task.remove_done_callback(on_done))
