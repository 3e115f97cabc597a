"""Starts the test's programs in a clean environment, waits for conditions, and ends everything."""

import asyncio
import os
import signal
import sys
import time
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TextIO

from harness import LOOPBACK, Daemon

HERE = Path(__file__).resolve().parent
BINARY = os.path.abspath(os.environ.get("HOMING_BIN", "target/debug/homing"))
# This only detects a hang.
WAIT_LIMIT_SECONDS = float(os.environ.get("HOMING_TEST_WAIT", "240"))

_started: list[Process] = []
_daemons = ExitStack()


def environment() -> dict[str, str]:
    """Leaves out the developer's settings and proxies, update checks and telemetry."""
    return {
        "PATH": os.environ["PATH"],
        "HOME": os.getcwd(),
        "LANG": "C.UTF-8",
        "HOMING_LOG_LEVEL": os.environ.get("HOMING_LOG_LEVEL", "debug"),
        **LOOPBACK,
        "HOMING_DRAIN_GRACE": "10m",
        "NODE_PATH": f"{sys.prefix}/node_modules",
        "NODE_COMPILE_CACHE": f"{sys.prefix}/node-cache",
        "MCP_INSPECTOR_SECRET_STORE": "memory",
        "FASTMCP_CHECK_FOR_UPDATES": "off",
        "FASTMCP_SHOW_SERVER_BANNER": "false",
        "FASTMCP_TELEMETRY_MODE": "off",
        "FASTMCP_ENABLE_RICH_LOGGING": "false",
        "OTEL_SDK_DISABLED": "true",
        "OTEL_INSTRUMENTATION_A2A_SDK_ENABLED": "false",
        "GRPC_ENABLE_FORK_SUPPORT": "0",
    }


def daemon_in(home: str) -> Daemon:
    daemon = Daemon(BINARY, home, environment())
    # A failed test keeps only the logs in this folder.
    daemon.log = Path(f"{home}.log")
    return _daemons.enter_context(daemon)


def script(name: str) -> list[str]:
    return ["node" if name.endswith(".js") else sys.executable, str(HERE / name)]


def open_log(name: str) -> TextIO:
    return Path(f"{name}.log").open("a")


async def start(log: str, command: list[str], **variables: str) -> Process:
    """Starts a program in a process group of its own, with its errors in `LOG.log`."""
    with open_log(log) as errors:
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=PIPE,
            stdout=PIPE,
            stderr=errors,
            env=environment() | variables,
            start_new_session=True,
        )
    _started.append(process)
    return process


async def output(command: list[str], **variables: str) -> str | None:
    """Returns what a command prints. If it fails, that goes to `commands.log` instead."""
    process = await start("commands", command, **variables)
    printed, _ = await process.communicate()
    if process.returncode == 0:
        return printed.decode()
    with open_log("commands") as log:
        print(printed.decode(), "failed:", *command, file=log)
    return None


async def kill(process: Process) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()


async def kill_all() -> None:
    _daemons.close()
    await asyncio.gather(*map(kill, _started), return_exceptions=True)


async def attempts(condition: str) -> AsyncIterator[None]:
    """Yields until the loop is left, and fails at the limit."""
    deadline = time.monotonic() + WAIT_LIMIT_SECONDS
    while time.monotonic() < deadline:
        yield
        await asyncio.sleep(0.25)
    raise TimeoutError(f"gave up waiting until {condition}")
