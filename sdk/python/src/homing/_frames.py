"""The frames of a resumable session (spec/11-sessions.md): kind u8, length u32, body."""

import asyncio
import enum
import struct
from typing import NamedTuple

GREETING = b"HSES\x01"
DATA_BYTES_MAX = 16_384
HEADER = struct.Struct(">BI")
POSITION = struct.Struct(">Q")
OPEN = struct.Struct(">16sIQ?")


class Kind(enum.IntEnum):
    OPEN = 1
    DATA = 2
    ACK = 3
    END = 4
    PROBE = 5
    RESET = 6
    CLOSE = 7


class Reason(enum.IntEnum):
    UNKNOWN_SESSION = 1
    TOO_MANY_SESSIONS = 2
    PROGRAM_GONE = 3
    PROTOCOL_VIOLATION = 4
    PROGRAM_FINISHED = 5
    PROGRAM_NOT_RUNNING = 6


class Open(NamedTuple):
    session: bytes
    attempt: int
    received: int
    resumes: bool


class ProtocolError(Exception):
    """The peer violated the session protocol."""


_LENGTHS = {
    Kind.OPEN: [OPEN.size],
    Kind.DATA: range(POSITION.size + 1, POSITION.size + DATA_BYTES_MAX + 1),
    Kind.ACK: [POSITION.size],
    Kind.END: [POSITION.size],
    Kind.PROBE: [0],
    Kind.RESET: [1],
    Kind.CLOSE: [0],
}


def encode(kind: Kind, body: bytes = b"") -> bytes:
    return HEADER.pack(kind, len(body)) + body


def reset(reason: Reason) -> bytes:
    return encode(Kind.RESET, bytes([reason]))


async def read(reader: asyncio.StreamReader) -> tuple[Kind, bytes]:
    """Reads one frame, checking its length before buffering its body."""
    kind, length = HEADER.unpack(await reader.readexactly(HEADER.size))
    if length not in _LENGTHS.get(kind, ()):
        raise ProtocolError(f"a frame of kind {kind} cannot have {length} bytes")
    body = await reader.readexactly(length)
    if kind == Kind.OPEN and body[-1] > 1:
        raise ProtocolError("the resume flag must be 0 or 1")
    return Kind(kind), body
