"""Makes a path mean this process's file, also to a daemon that has other mounts."""

import asyncio
import contextlib
import json
import os
from collections.abc import AsyncGenerator
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any

from . import _binary, errors
from ._api import Api, Request, post

MOUNTS = "/proc/self/ns/mnt"
LINE_BYTES_MAX = 1024 * 1024


async def program_for(api: Api, path: str) -> Path | None:
    """Returns the `homing` program if that has to read or write `path` for the daemon."""
    is_shared = await _is_same(api, path)
    # Below a shared directory, a volume or the right to write can still differ.
    if is_shared and (os.path.isfile(path) or await _is_same(api, MOUNTS)):
        return None
    try:
        return _binary.find_binary()
    except errors.NotFound as error:
        if is_shared:
            return None
        # `NotFound` would tell a job that it has never saved.
        message = f"the daemon can reach {path} only through the `homing` program"
        raise errors.Usage(message, why=error.message, hint=error.hint) from None


async def documents(program: Path, api: Api, request: Request) -> AsyncGenerator[Any]:
    """Sends a request with `homing api`, and yields its progress and then its result."""
    arguments = ["-o", "jsonl", "api", request.target, "--data", json.dumps(request.body)]
    process = await asyncio.create_subprocess_exec(
        program,
        *arguments,
        env={**os.environ, "HOMING_HOME": str(api.path.parent), "HOMING_SOCKET": str(api.path)},
        stdin=DEVNULL,
        stdout=PIPE,
        stderr=PIPE,
        limit=LINE_BYTES_MAX,
    )
    try:
        while process.stdout and (line := await process.stdout.readline()):
            yield json.loads(line)
        _, problem = await process.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.terminate()
        await process.wait()
    if process.returncode:
        raise _binary.failure(problem.decode(errors="replace"), process.returncode)


async def _is_same(api: Api, path: str) -> bool:
    found = await api.call(post("/v1/paths/identify", path=path))
    return bool(found["identity"] == _identity(Path(path)))


def _identity(path: Path) -> str:
    for candidate in (path, *path.parents):
        with contextlib.suppress(OSError, ValueError):
            found = candidate.stat()
            return f"{found.st_dev}:{found.st_ino}"
    return ""
