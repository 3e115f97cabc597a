"""Streams between the SDK and other processes."""

import asyncio
import random
import resource
import sys

import pytest
from support import PACKAGE, Accepted, echo, eventually, python_output, running

import homing
from homing import Client
from homing.testing import Mesh

DATA = random.Random(2).randbytes(1_500_000)
UPLOAD = """
import homing, sys
with homing.sync.connect() as me:
    me.open("worker", sys.argv[1]).writer.write(bytes(500_000))
    sys.stdin.read()
"""
CLOSE_AND_EXIT = """
import homing, os, sys
_, writer = homing.sync.connect().open("worker", sys.argv[1])
writer.write(bytes(500_000))
writer.close()
os._exit(0)
"""
needs_files = pytest.mark.skipif(
    0 < resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 4_096, reason="the file limit is too low"
)


@needs_files
@pytest.mark.parametrize(("streams", "limits"), [(1_000, (1_024, 1_024)), (100, (64, 4_096))])
async def test_many_streams_fit_the_file_limits(
    mesh: Mesh, worker: Client, service: str, streams: int, limits: tuple[int, int]
) -> None:
    command = PACKAGE / "tests/crowd.py", service, streams, *limits
    async with worker.serve(service, echo):
        assert await python_output(mesh["planner"], *command) == f"{streams}\n"


@needs_files
async def test_a_killed_program_is_not_an_end_of_file(
    mesh: Mesh, worker: Client, service: str
) -> None:
    await worker.serve(service, accepted := Accepted())
    async with running(mesh["planner"], sys.executable, "-c", UPLOAD, service):
        reader, _ = await accepted.get()
        await reader.readexactly(500_000)
    with pytest.raises(homing.StreamBroken):
        await reader.read()


@pytest.mark.parametrize("code", [UPLOAD, CLOSE_AND_EXIT], ids=["with", "close"])
async def test_a_program_that_exits_loses_nothing(
    mesh: Mesh, worker: Client, service: str, code: str
) -> None:
    await worker.serve(service, accepted := Accepted())
    upload = asyncio.create_task(python_output(mesh["planner"], "-c", code, service))
    reader, _ = await accepted.get()
    assert await reader.read() == bytes(500_000)
    await upload


async def test_the_cli_opens_a_session(mesh: Mesh, worker: Client, service: str) -> None:
    await worker.serve(service, echo, resume=True)
    command = homing.find_binary(), "connect", "worker", service, "--resume"
    async with running(mesh["planner"], *command) as process:
        assert (await process.communicate(DATA))[0] == DATA
        assert process.returncode == 0


@pytest.mark.own_mesh
async def test_a_session_with_the_cli_survives_a_restart(mesh: Mesh, me: Client) -> None:
    command = homing.find_binary(), "listen", "echo", "--resume", "--exec", "cat"
    async with running(mesh["worker"], *command):
        reader, writer = await eventually(lambda: me.open("worker", "echo", resume=True))
        writer.write(DATA)
        start = await reader.readexactly(1_000)
        await asyncio.to_thread(mesh["planner"].restart)
        writer.write_eof()
        assert start + await reader.read() == DATA
        await writer.wait_closed()
