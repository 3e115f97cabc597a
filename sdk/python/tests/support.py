"""Helpers that several test modules use."""

import asyncio
import contextlib
import os
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import homing
from homing._harness import LOOPBACK, environment
from homing.testing import Agent

PACKAGE = Path(__file__).resolve().parent.parent
ROOT = PACKAGE.parent.parent
WAIT = 60


async def echo(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while data := await reader.read(65536):
        writer.write(data)
        await writer.drain()


class Accepted(asyncio.Queue):
    """A handler that leaves its streams to the test."""

    def __call__(self, reader: asyncio.StreamReader, writer: homing.StreamWriter) -> None:
        self.put_nowait((reader, writer))


class Gate:
    """Holds a request until its server has been withdrawn."""

    def __init__(self) -> None:
        self.entered, self.opened = asyncio.Event(), asyncio.Event()

    async def hold(self) -> str:
        self.entered.set()
        await self.opened.wait()
        return "done"

    async def open_once_withdrawn(self, caller: homing.Client, service: str) -> None:
        await withdrawn(caller, service)
        await asyncio.sleep(0.3)  # A server that did not wait would have stopped by now.
        self.opened.set()


async def withdrawn(caller: homing.Client, service: str) -> None:
    """Waits until `worker` refuses new callers of a service."""
    while True:
        try:
            (await caller.open("worker", service, timeout=0.3))[1].abort()
        except homing.NoSuchService, homing.TargetDown:
            return
        except homing.StreamBroken, homing.PeerOffline, homing.Timeout:
            pass
        await asyncio.sleep(0.05)


async def eventually[T](check: Callable[[], Awaitable[T]], *also: type[Exception]) -> T:
    """Repeats `check` until it stops failing."""
    deadline = time.monotonic() + WAIT
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError, homing.Error, *also):
            return await check()
        await asyncio.sleep(0.05)
    return await check()


@contextlib.asynccontextmanager
async def running(
    agent: Agent | None, *command: object
) -> AsyncIterator[asyncio.subprocess.Process]:
    """Runs a program as an agent or as none, and kills it afterwards."""
    env = agent.env if agent else environment("", os.environ) | LOOPBACK
    process = await asyncio.create_subprocess_exec(
        *map(str, command),
        env={**env, "PYTHONPATH": str(PACKAGE / "src")},
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        process.stdin.close()  # The process's children end when their input does.
        await process.communicate()


async def python_output(agent: Agent | None, *arguments: object) -> str:
    """Runs a Python program that must succeed."""
    async with running(agent, sys.executable, *arguments) as process:
        process.stdin.close()
        output, _ = await process.communicate()
        assert process.returncode == 0
        return output.decode()
