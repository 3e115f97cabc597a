"""Finds and runs the `homing` program."""

import contextlib
import importlib.metadata
import json
import os
import shutil
import subprocess
import sysconfig
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from . import errors

COMMAND_SECONDS_MAX = 120


def find_binary() -> Path:
    """Returns `$HOMING_BIN`, or else the wheel's `homing` program, or else the one on `PATH`."""
    configured = os.environ.get("HOMING_BIN")
    for candidate in [configured] if configured else _candidates():
        if found := shutil.which(candidate):
            return Path(found).resolve()
    raise errors.NotFound(
        f"HOMING_BIN is not a program: {configured}" if configured else "cannot find `homing`",
        hint="install the wheel that includes it, add it to PATH, or set HOMING_BIN to its path",
    )


def _candidates() -> Iterator[str]:
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        files = importlib.metadata.files("homing") or []
        yield from (str(file.locate()) for file in files if file.name == "homing")
    yield str(Path(__file__).parent.parent / "bin/homing")  # pip install --target
    yield str(Path(sysconfig.get_path("scripts"), "homing"))
    yield "homing"


def run(arguments: Sequence[str], env: Mapping[str, str], stdin: str = "") -> str:
    """Runs a command with `--json` and returns its output, or raises its error."""
    try:
        result = subprocess.run(
            [find_binary(), "--json", *arguments],
            env=env,
            input=stdin,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=COMMAND_SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise errors.Timeout(f"`homing {arguments[0]}` did not finish") from None
    if result.returncode:
        raise failure(result.stderr or result.stdout, result.returncode)
    return result.stdout


def failure(output: str, status: int) -> errors.Error:
    """Extracts the error from the output of a failed command."""
    for line in reversed(output.splitlines()):
        with contextlib.suppress(ValueError, KeyError, TypeError):
            return errors.Error.from_json(json.loads(line))
    return errors.Internal(f"`homing` exited with status {status}", why=output[-2000:].strip())
