"""A parser for the Server-Sent Events that the daemon writes (HTML standard, section 9.2.6)."""

from .errors import LimitReached

EVENT_BYTES_MAX = 16 * 1024 * 1024


class EventParser:
    """Turns chunks of a response body into pairs of event name and data."""

    def __init__(self) -> None:
        self._partial = b""
        self._name = ""
        self._data = bytearray()

    def feed(self, chunk: bytes) -> list[tuple[str, bytes]]:
        """Returns the events that `chunk` completes. Lines end with LF or CRLF."""
        *lines, self._partial = (self._partial + chunk).split(b"\n")
        events = []
        for line in lines:
            field, colon, value = line.removesuffix(b"\r").partition(b":")
            value = value.removeprefix(b" ")
            if field == b"event":
                self._name = value.decode(errors="replace")
            elif field == b"data":
                self._data += value + b"\n"
            elif not field and not colon:
                if self._data:
                    events.append((self._name or "message", bytes(self._data[:-1])))
                self._name, self._data = "", bytearray()
        if len(self._partial) + len(self._data) > EVENT_BYTES_MAX:
            raise LimitReached(f"the daemon sent an event of more than {EVENT_BYTES_MAX} bytes")
        return events
