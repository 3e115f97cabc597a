"""Opens sessions, and moves them to a new stream after a break (spec/11-sessions.md)."""

import asyncio
import secrets
import time
from collections.abc import Callable

from . import _frames, errors
from ._frames import GREETING, OPEN, Kind, Open, ProtocolError, Reason
from ._session import Session, reset_error, violation
from ._streams import Stream
from ._tasks import backoff, within
from ._tunnel import Tunnel

HANDSHAKE_SECONDS = 5
REFUSAL_SECONDS = 30
"""How long a restarted peer may refuse streams before the session fails."""
LINGER_SECONDS = 60
SESSIONS_MAX = 2_048
SESSIONS_PER_PEER_MAX = 1_024


class Opener:
    """The side of a session that opens its streams."""

    def __init__(self, tunnel: Tunnel, carrier: Stream, limit: int) -> None:
        self._tunnel, self._carrier = tunnel, carrier
        self._id = secrets.token_bytes(16)
        self._session = Session(carrier.extra, limit, is_host=False)

    async def open(self) -> Session:
        """Starts the session and keeps it connected in the background."""
        try:
            received = await self._handshake()
        except BaseException:
            self._session.abort()
            raise
        task = self._tunnel.tasks.spawn(self._run(received))
        self._session.finished.add_done_callback(lambda _: task.cancel())
        # Let the task attach the stream, so that an immediate abort reaches the peer.
        self._tunnel.own(self._session)
        await asyncio.sleep(0)
        return self._session

    async def _run(self, received: int) -> None:
        try:
            await self._session.carry(self._carrier, received)
            while not self._session.finished.done():
                received = await self._reconnect()
                await self._session.carry(self._carrier, received)
        except errors.Error as error:
            self._session.stop(error)
        finally:
            self._session.abort()

    async def _reconnect(self) -> int:
        peer, service = self._session.peer.node_id, self._session.extra["service"]
        refused_since, delays = time.monotonic(), backoff()
        while True:
            await asyncio.sleep(next(delays))
            try:
                self._carrier = await self._tunnel.dial(peer, service)
                return await self._handshake()
            except errors.Error as error:
                if error.retryable:
                    refused_since = time.monotonic()
                elif time.monotonic() - refused_since > REFUSAL_SECONDS:
                    raise

    async def _handshake(self) -> int:
        """Exchanges `open` frames and returns the position that the host has received."""
        try:
            return await within(HANDSHAKE_SECONDS, self._exchange(), "the session to open")
        except BaseException:
            self._carrier.abort()
            raise

    async def _exchange(self) -> int:
        session, carrier = self._session, self._carrier
        session.attempt += 1
        ours = Open(self._id, session.attempt, session.delivered, session.attempt > 1)
        try:
            if await carrier.reader.readexactly(len(GREETING)) != GREETING:
                raise ProtocolError("invalid greeting")
            carrier.write(_frames.encode(Kind.OPEN, OPEN.pack(*ours)))
            kind, body = await _frames.read(carrier.reader)
            if kind is Kind.OPEN and (theirs := Open(*OPEN.unpack(body)))[:2] == ours[:2]:
                return theirs.received
            if kind is not Kind.RESET:
                raise ProtocolError("invalid reply to the open frame")
            failure = reset_error(body[0])
        except asyncio.IncompleteReadError:
            raise errors.StreamBroken("the stream ended before the session opened") from None
        except ProtocolError as error:
            failure = violation(error)
        session.stop(failure)
        raise failure


class Host:
    """The sessions of one service, by peer and session ID."""

    def __init__(self, on_session: Callable[[Stream], None], limit: int) -> None:
        self._on_session, self._limit = on_session, limit
        self._sessions: dict[tuple[str, bytes], Session] = {}

    async def serve(self, carrier: Stream) -> None:
        """Starts or resumes the session that a new stream asks for."""
        try:
            carrier.write(GREETING)
            kind, body = await within(HANDSHAKE_SECONDS, _frames.read(carrier.reader), "a frame")
            if kind is not Kind.OPEN:
                raise ProtocolError("expected an open frame")
            theirs = Open(*OPEN.unpack(body))
            session = self._find(carrier, theirs)
            if isinstance(session, Reason):
                _refuse(carrier, session)
            elif theirs.attempt > session.attempt:
                session.attempt = theirs.attempt
                session.detach()
                ours = theirs._replace(received=session.delivered, resumes=True)
                carrier.write(_frames.encode(Kind.OPEN, OPEN.pack(*ours)))
                await session.carry(carrier, theirs.received)
        except ProtocolError:
            _refuse(carrier, Reason.PROTOCOL_VIOLATION)
        except errors.Error, asyncio.IncompleteReadError:
            pass  # The opener tries again.
        finally:
            if not carrier.is_closing():
                carrier.abort()

    def _find(self, carrier: Stream, request: Open) -> Session | Reason:
        key = carrier.peer.node_id, request.session
        if known := self._sessions.get(key):
            return Reason.PROGRAM_GONE if known.failure else known
        if request.resumes:
            return Reason.UNKNOWN_SESSION
        if len(self._sessions) >= 2 * SESSIONS_MAX:
            for old in [old for old, session in self._sessions.items() if session.finished.done()]:
                self._forget(old)
        peers = [peer for (peer, _), other in self._sessions.items() if not other.finished.done()]
        if len(peers) >= SESSIONS_MAX or peers.count(key[0]) >= SESSIONS_PER_PEER_MAX:
            return Reason.TOO_MANY_SESSIONS
        session = self._sessions[key] = Session(carrier.extra, self._limit, is_host=True)
        # The opener may have missed the last acknowledgement.
        session.finished.add_done_callback(
            lambda _: carrier.loop.call_later(LINGER_SECONDS, self._forget, key)
        )
        self._on_session(session)
        return session

    def _forget(self, key: tuple[str, bytes]) -> None:
        if session := self._sessions.pop(key, None):
            session.abort()


def _refuse(carrier: Stream, reason: Reason) -> None:
    carrier.write(_frames.reset(reason))
    carrier.close()
