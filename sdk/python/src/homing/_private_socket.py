"""A listening Unix socket that only this user's processes, and so the daemon, can connect to."""

import contextlib
import errno
import os
import secrets
import socket
from collections.abc import Iterator
from pathlib import Path

from . import _descriptors

PREFIX = ".asgi-"
SUFFIX_LENGTH = 5
"""The whole name is as long as `homing.sock`, so its path fits wherever the daemon's does."""


@contextlib.contextmanager
def listening(directory: Path) -> Iterator[tuple[socket.socket, Path]]:
    """Listens in `directory` or, if that is read-only, among the temporary files."""
    pid = os.getpid()
    with _descriptors.new_socket() as sock:
        if not os.access(directory, os.W_OK):
            directory = Path(_descriptors.temporary_directory())
        _remove_abandoned(directory)
        suffix = secrets.token_urlsafe(SUFFIX_LENGTH)[:SUFFIX_LENGTH]
        # It gets its final name once it listens, so that nobody takes it for an abandoned one.
        draft = directory / f".bind-{suffix}"
        sock.bind(str(draft))
        _descriptors.withhold_connections(sock)
        draft.chmod(0o600)
        sock.listen()
        path = draft.rename(directory / f"{PREFIX}{suffix}")
        try:
            yield sock, path
        finally:
            if os.getpid() == pid:
                path.unlink(missing_ok=True)


def is_bound(path: Path) -> bool | None:
    """Returns whether a process has a stream socket at `path`, or `None` if that is unknown.

    A refused connection does not show it, because macOS also refuses when the backlog is full.
    """
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
        return {errno.EPROTOTYPE: True, errno.ECONNREFUSED: False}.get(probe.connect_ex(str(path)))
    return None


def _remove_abandoned(directory: Path) -> None:
    """Removes the sockets of programs that were killed."""
    for path in directory.glob(PREFIX + "?" * SUFFIX_LENGTH):
        with contextlib.suppress(OSError):
            if is_bound(path) is False and path.is_socket():
                path.unlink()
