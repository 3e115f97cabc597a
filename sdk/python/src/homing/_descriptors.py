"""Keeps sockets within the limits on open files and path lengths, and out of forked children."""

import contextlib
import errno
import os
import resource
import socket
import tempfile
import threading
import weakref
from collections.abc import Callable

from .errors import LimitReached

OPEN_FILES_MAX = 65_536
TEMP_PATH_MAX = 56
RESERVE = 2_048
"""Within this distance of the hard limit, a stream uses one descriptor instead of two."""

_OWNERS: weakref.WeakKeyDictionary[socket.socket, Callable[[socket.socket], list[int]]] = (
    weakref.WeakKeyDictionary()
)
"""What a forked child must not keep, or the daemon would not notice that this process died."""
_FORK_LOCK = threading.RLock()


def new_socket() -> socket.socket:
    """Creates a Unix socket."""
    return _allocate(lambda: (socket.socket(socket.AF_UNIX),))[0]


def new_pair() -> tuple[socket.socket, ...]:
    """Creates two connected Unix sockets."""
    return _allocate(socket.socketpair)


def withhold_connections(listener: socket.socket) -> None:
    """Disconnects a forked child from every connection that a bound listener has accepted.

    The child finds them by the listener's name, which they share. A server cannot list them in
    time, because event loops run other tasks, which may fork, before they report a connection.
    """
    name = listener.getsockname()
    _OWNERS[listener] = lambda sock: [sock.fileno(), *_sockets_named(name)]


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
            _OWNERS[each] = _own_descriptor
    return sockets


def _own_descriptor(sock: socket.socket) -> list[int]:
    return [sock.fileno()]


def _sockets_named(name: str) -> list[int]:
    """Searches this process's descriptors. Only a new child may call it, having no other thread."""
    found = []
    timeout = socket.getdefaulttimeout()
    # With a default timeout, wrapping a socket would make it non-blocking, for the parent too.
    socket.setdefaulttimeout(None)
    for descriptor in _open_descriptors():
        with contextlib.suppress(OSError):
            sock = socket.socket(fileno=descriptor)
            try:
                if sock.getsockname() == name:
                    found.append(descriptor)
            finally:
                sock.detach()
    socket.setdefaulttimeout(timeout)
    return found


def _open_descriptors() -> list[int]:
    with contextlib.suppress(OSError):
        return [int(entry) for entry in _raising_the_limit(lambda: os.listdir("/dev/fd"))]
    return []


def _raising_the_limit[T](create: Callable[[], T]) -> T:
    """Opens descriptors. If the soft limit is in the way, it is raised to the hard limit."""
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
