"""Finds an agent's home and socket, and starts its daemon with `homing up`."""

import contextlib
import os
import stat
from dataclasses import dataclass
from pathlib import Path

from . import _binary, errors
from ._descriptors import temporary_directory
from ._operations.base import absolute
from ._program import digest, program_id


@dataclass(frozen=True)
class Launch:
    """The arguments of `connect` that describe a daemon. Paths are absolute."""

    home: str | None
    socket: str | None
    name: str | None
    relays: list[str]
    peers: list[str]
    join: str | None
    identity: str | None
    listen: str | None
    ephemeral: bool

    @property
    def has_options(self) -> bool:
        """Whether `homing up` has anything to apply to a running daemon, or to compare with it."""
        return bool(self._flags())

    @property
    def directory(self) -> str:
        """The agent's home."""
        if not self._is_temporary:
            return self.home or absolute("~/.homing")
        # Two daemons cannot hold one key or name, so the workers of a program share such an agent.
        agent = self.identity or self.name or (os.getpid(), self)
        return f"{temporary_directory()}/homing-{digest(program_id(), self.socket, agent)}"

    @property
    def socket_path(self) -> Path:
        return Path(self.socket or f"{self.directory}/homing.sock")

    def run(self) -> None:
        """Starts the daemon, or has the running one apply or refuse the options."""
        env = {**os.environ, "HOMING_HOME": self.directory, "HOMING_SOCKET": str(self.socket_path)}
        if self._is_temporary:
            _create_private(self.directory)
        try:
            _binary.run(["up", "--no-restart", *self._flags()], env, self.join or "")
        except errors.Error:
            if self._is_temporary:
                with contextlib.suppress(OSError):
                    os.rmdir(self.directory)
            raise

    @property
    def _is_temporary(self) -> bool:
        return self.ephemeral and self.home is None

    def _flags(self) -> list[str]:
        values = [("hostname", self.name), ("identity", self.identity), ("listen", self.listen)]
        values += [("relay", relay) for relay in self.relays]
        values += [("peer", peer) for peer in self.peers]
        if self.join is not None:
            # Other users can read a command line, so a token goes to standard input.
            is_file = os.path.exists(self.join.removeprefix("@").removeprefix("file:"))
            values += [("join", self.join if is_file else "-")]
        flags = [f"--{flag}={value}" for flag, value in values if value is not None]
        if self.ephemeral:
            flags += ["--ephemeral", f"--stop-with={os.getpid()}"]
        return flags + ["--temporary"] * self._is_temporary


def _create_private(directory: str) -> None:
    """Creates a directory whose name others could guess, or checks that it is this user's."""
    os.makedirs(directory, 0o700, exist_ok=True)
    found = os.lstat(directory)
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.geteuid():
        raise errors.PermissionDenied(
            f"cannot use {directory} as a temporary home",
            why="it is a link or belongs to another user",
            hint="remove it, set TMPDIR, or pass a home to connect()",
        )
