"""A byte stream that outlives the streams that carry it (spec/11-sessions.md).

Opening and replacing those streams is in `_resume`.
"""

import asyncio
from collections import deque
from typing import Any

from . import _frames, errors
from ._frames import DATA_BYTES_MAX, POSITION, Kind, ProtocolError, Reason
from ._streams import Stream, aborted

WINDOW_BYTES = 1024 * 1024
PROBE_SECONDS = 2
PROBE_IDLE_SECONDS = 10
PROBE_REPLY_SECONDS = 3
OUTAGE_SECONDS_MAX = 600


class Session(Stream):
    """One side of a session. Positions count bytes, and the end of a direction counts as one."""

    def __init__(self, extra: dict[str, Any], limit: int, *, is_host: bool) -> None:
        super().__init__(extra, limit)
        self.delivered = 0
        self.attempt = 0
        self._is_host = is_host
        self._carrier: Stream | None = None
        # `_output` starts at `_acked`. In `_undelivered`, an empty item is the end.
        self._acked = self._sent = self._received = 0
        self._end: int | None = None
        self._undelivered: deque[bytes] = deque()
        self._has_input_ended = False
        self._silent_seconds = 0
        self._probed_at: int | None = None
        self._timer = self.loop.call_later(1, self._tick)

    async def carry(self, carrier: Stream, peer_received: int) -> None:
        """Runs the session over a stream on which both sides have sent `open`, until it ends."""
        self._carrier = carrier
        try:
            self._on_ack(peer_received, self._end or self._acked + len(self._output))
            self._sent = self._acked
            self._silent_seconds, self._probed_at = 0, None
            self._flush()
            while self._carrier is carrier:
                kind, body = await _frames.read(carrier.reader)
                if self._carrier is carrier:
                    self._on_frame(kind, body)
                if carrier.get_write_buffer_size() > 16 * WINDOW_BYTES:
                    raise ProtocolError("it does not read its stream")
        except ProtocolError as error:
            self.stop(violation(error), _frames.reset(Reason.PROTOCOL_VIOLATION))
        except (errors.PeerNotTrusted, errors.TrustExpired, errors.ScopeDenied) as error:
            self.stop(error)
        except errors.Error, asyncio.IncompleteReadError:
            pass  # The opener resumes on another stream.
        finally:
            if self._carrier is carrier:
                self.detach()

    def detach(self) -> None:
        """Drops the current stream, and the input that the peer will send again."""
        if self._carrier:
            self._carrier.abort()
        self._carrier, self._received = None, self.delivered
        self._undelivered.clear()

    def stop(self, failure: errors.Error | None, last_frame: bytes = b"") -> None:
        """Ends the session."""
        if self._carrier:
            self._carrier.write(last_frame)
            self._carrier.close()
        self._carrier = None
        self._timer.cancel()
        self._finish(failure)

    def abort(self) -> None:
        self.stop(aborted(), _frames.reset(Reason.PROGRAM_GONE))

    def pause_reading(self) -> None:
        self._is_paused = True

    def resume_reading(self) -> None:
        self._is_paused = False
        # The reader calls this just before it starts waiting for data.
        self.loop.call_soon(self._deliver)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if data and self.finished.done() and not self._has_eof:
            self._fail(reset_error(Reason.PROGRAM_FINISHED))
        super().write(data)

    def get_write_buffer_size(self) -> int:
        return max(0, len(self._output) - (self._sent - self._acked))

    def _flush(self) -> None:
        written = self._acked + len(self._output)
        if self._has_eof and self._end is None:
            self._end = written + 1
        if not self._carrier:
            return
        while (room := min(written, self._acked + WINDOW_BYTES) - self._sent) > 0:
            start = self._sent - self._acked
            data = self._output[start : start + min(room, DATA_BYTES_MAX)]
            self._send(Kind.DATA, POSITION.pack(self._sent) + data)
            self._sent += len(data)
        if self._sent + 1 == self._end:
            self._send(Kind.END, POSITION.pack(self._sent))
            self._sent += 1
        self._output_changed.set()
        self._finish_if_complete()

    def _finish_if_complete(self) -> None:
        if self._acked != self._end:
            return
        if self._has_input_ended and self._is_host:
            self._finish(None)
        elif self._has_input_ended:
            self.stop(None, _frames.encode(Kind.CLOSE))
        elif self._is_closing and (self._is_host or self._silent_seconds >= PROBE_SECONDS):
            # An opener first gives the host a moment to end its direction.
            self.stop(None, _frames.reset(Reason.PROGRAM_FINISHED))

    def _send(self, kind: Kind, body: bytes = b"") -> None:
        if self._carrier:
            self._carrier.write(_frames.encode(kind, body))

    def _on_frame(self, kind: Kind, body: bytes) -> None:
        if not (self._is_closing and self._acked == self._end):
            self._silent_seconds, self._probed_at = 0, None
        if kind in (Kind.DATA, Kind.END):
            self._on_data(POSITION.unpack_from(body)[0], body[POSITION.size :])
        elif kind is Kind.ACK:
            self._on_ack(POSITION.unpack(body)[0], self._sent)
            self._flush()
        elif kind is Kind.PROBE:
            self._send(Kind.ACK, POSITION.pack(self.delivered))
        elif kind is Kind.RESET:
            is_complete = self._has_input_ended and not self._output
            is_clean = is_complete and body[0] == Reason.PROGRAM_FINISHED
            self.stop(None if is_clean else reset_error(body[0]))
        elif kind is Kind.CLOSE and self._has_input_ended and self._sent == self._end:
            self.stop(None)
        else:
            raise ProtocolError(f"unexpected {kind.name.lower()} frame")

    def _on_data(self, position: int, data: bytes) -> None:
        has_ended = self._has_input_ended or (self._undelivered and not self._undelivered[-1])
        if position != self._received or has_ended:
            raise ProtocolError(f"unexpected data at position {position}")
        if position + len(data) - self.delivered > WINDOW_BYTES:
            raise ProtocolError("too much unacknowledged data")
        self._received += len(data) or 1
        self._undelivered.append(data)
        self._deliver()

    def _on_ack(self, position: int, highest: int) -> None:
        if not self._acked <= position <= highest:
            raise ProtocolError(f"invalid acknowledgement of position {position}")
        del self._output[: position - self._acked]
        self._acked = position

    def _deliver(self) -> None:
        before = self.delivered
        while self._undelivered and not self.failure:
            # After a close, data stays unacknowledged so that the peer learns of the loss. While
            # output remains it is discarded, because a peer that is blocked might never read.
            is_held = not self._output if self._is_closing else self._is_paused
            if self._undelivered[0] and is_held:
                break
            if not (data := self._undelivered.popleft()):
                self._has_input_ended = True
                self.reader.end()
            elif not self._is_closing:
                self.reader.feed_data(data)
            self.delivered += len(data) or 1
        if self.delivered != before:
            self._send(Kind.ACK, POSITION.pack(self.delivered))
            self._finish_if_complete()

    def _tick(self) -> None:
        self._timer = self.loop.call_later(1, self._tick)
        self._silent_seconds += 1
        patience = PROBE_SECONDS if self._sent > self._acked else PROBE_IDLE_SECONDS
        if not self._carrier:
            if self._silent_seconds > OUTAGE_SECONDS_MAX:
                why = f"the peer was unreachable for {OUTAGE_SECONDS_MAX} s"
                self.stop(errors.StreamBroken("the session could not be resumed", why=why))
        elif self._probed_at is not None:
            if self._silent_seconds - self._probed_at >= PROBE_REPLY_SECONDS:
                self.detach()
        elif self._silent_seconds > patience:
            self._probed_at = self._silent_seconds
            self._send(Kind.PROBE)
        self._finish_if_complete()


def violation(error: ProtocolError) -> errors.Error:
    return errors.StreamBroken("the peer violated the session protocol", why=str(error))


def reset_error(code: int) -> errors.Error:
    """Returns the error for a `reset` frame."""
    if code == Reason.TOO_MANY_SESSIONS:
        return errors.LimitReached("the peer's service has too many sessions")
    if code == Reason.PROGRAM_NOT_RUNNING:
        return errors.TargetDown("the program behind the peer's service is down")
    names = {reason.value: reason.name.lower().replace("_", " ") for reason in Reason}
    return errors.StreamBroken("the peer ended the session", why=names.get(code))
