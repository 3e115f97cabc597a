"""Keeps sockets within the limits on open files and on path lengths."""

import contextlib
import errno
import resource
import socket
import tempfile
from collections.abc import Callable
from typing import TypeVar

from .errors import LimitReached

T = TypeVar("T")

OPEN_FILES_MAX = 65_536
TEMP_PATH_MAX = 56
RESERVE = 2_048
"""Within this distance of the hard limit, a stream uses one descriptor instead of two."""


def allocate(create: Callable[[], T]) -> T:
    """Creates sockets. If the soft limit is in the way, it is raised to the hard limit."""
    with contextlib.suppress(OSError):
        return create()
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, _ceiling()), hard))
    try:
        return create()
    except OSError as error:
        if error.errno != errno.EMFILE:
            raise
        raise LimitReached(
            "this process has too many open files",
            hint="close unused streams, or raise the hard limit (ulimit -Hn)",
        ) from error


def are_plentiful(newest: socket.socket) -> bool:
    """Estimates the headroom from a new socket, which has the lowest free number."""
    return newest.fileno() < _ceiling() - RESERVE


def _ceiling() -> int:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    return OPEN_FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES_MAX)


def private_directory() -> tempfile.TemporaryDirectory[str]:
    """Creates a directory whose path is short enough for Unix sockets (104 bytes)."""
    parent = None if len(tempfile.gettempdirb()) <= TEMP_PATH_MAX else "/tmp"
    return tempfile.TemporaryDirectory(prefix="homing-", dir=parent)
