"""Recognises the processes of one program, such as the workers of uvicorn or gunicorn."""

import contextlib
import functools
import hashlib
import os
import sys
from pathlib import Path

FORKED_WITHOUT_EXEC = 0x40
"""`PF_FORKNOEXEC` in the flags of proc_pid_stat(5)."""


@functools.cache
def program_id() -> str:
    """Returns a text that a process shares with its workers, but not with commands that it runs."""
    # Containers that share a daemon have the same process IDs, and orphans have the same parent.
    return digest(os.uname().nodename, _main_pid(), sys.argv)


def digest(*values: object) -> str:
    """Returns a short name that depends only on the values."""
    return hashlib.sha256(repr(values).encode()).hexdigest()[:16]


def _main_pid() -> int:
    multiprocessing = sys.modules.get("multiprocessing")
    if multiprocessing and (parent := multiprocessing.parent_process()):
        return int(parent.pid)
    return os.getppid() if _was_forked() else os.getpid()


def _was_forked() -> bool:
    """Detects a fork that happened before this module was imported."""
    with contextlib.suppress(OSError):
        flags = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()[6]
        return bool(int(flags) & FORKED_WITHOUT_EXEC)
    return "gunicorn.arbiter" in sys.modules


os.register_at_fork(before=program_id)  # The child inherits the cached result.
