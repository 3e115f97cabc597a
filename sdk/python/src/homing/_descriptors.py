"""Keeps sockets within the limits on open files and path lengths, and out of forked children."""

import contextlib
import errno
import os
import resource
import socket
import tempfile
import threading
import weakref
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from .errors import LimitReached

T = TypeVar("T")

OPEN_FILES_MAX = 65_536
TEMP_PATH_MAX = 56
RESERVE = 2_048
"""Within this distance of the hard limit, a stream uses one descriptor instead of two."""

_OWNERS: weakref.WeakKeyDictionary[Any, Callable[[Any], Iterable[int]]] = (
    weakref.WeakKeyDictionary()
)
_FORK_LOCK = threading.RLock()


class _Listener(socket.socket):
    def accept(self) -> tuple[socket.socket, Any]:
        # asyncio runs other tasks, which may fork, before it tells a server of its new connection.
        with _FORK_LOCK:
            connection, address = super().accept()
            withhold_from_children(connection, _own_descriptor)
        return connection, address


def new_socket() -> socket.socket:
    """Creates a Unix socket."""
    return _allocate(lambda: (socket.socket(socket.AF_UNIX),))[0]


def new_listener() -> socket.socket:
    """Creates a Unix socket whose connections are withheld from the moment they are accepted."""
    return _allocate(lambda: (_Listener(socket.AF_UNIX),))[0]


def new_pair() -> tuple[socket.socket, ...]:
    """Creates two connected Unix sockets."""
    return _allocate(socket.socketpair)


def withhold_from_children(owner: T, descriptors: Callable[[T], Iterable[int]]) -> None:
    """Disconnects a forked child from the owner's descriptors, for as long as the owner exists.

    Otherwise the daemon would not notice when this process closes them or dies.
    """
    _OWNERS[owner] = descriptors


def are_plentiful(newest: socket.socket) -> bool:
    """Estimates the headroom from a new socket, which has the lowest free number."""
    return newest.fileno() < _ceiling() - RESERVE


def temporary_directory() -> str:
    """Returns a directory for temporary files that leaves room for a socket's path (104 bytes)."""
    return tempfile.gettempdir() if len(tempfile.gettempdirb()) <= TEMP_PATH_MAX else "/tmp"


def _allocate(create: Callable[[], tuple[socket.socket, ...]]) -> tuple[socket.socket, ...]:
    with _FORK_LOCK:
        sockets = _raising_the_limit(create)
        for each in sockets:
            withhold_from_children(each, _own_descriptor)
    return sockets


def _own_descriptor(sock: socket.socket) -> list[int]:
    return [sock.fileno()]


def _raising_the_limit(create: Callable[[], T]) -> T:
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


def _ceiling() -> int:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    return OPEN_FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES_MAX)


def _disconnect_child() -> None:
    _FORK_LOCK.release()
    inherited = [each for owner, listed in list(_OWNERS.items()) for each in listed(owner)]
    _OWNERS.clear()
    # The numbers stay in use, because the inherited objects will still close them.
    with _raising_the_limit(lambda: socket.socket(socket.AF_UNIX)) as unconnected:
        for descriptor in inherited:
            if descriptor >= 0:
                os.dup2(unconnected.fileno(), descriptor, inheritable=False)


os.register_at_fork(
    before=_FORK_LOCK.acquire, after_in_parent=_FORK_LOCK.release, after_in_child=_disconnect_child
)
