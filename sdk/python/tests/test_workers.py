"""Programs with several processes."""

import asyncio
import sys
from pathlib import Path

import httpx
import pytest
from starlette.responses import Response
from support import PACKAGE, WAIT, echo, eventually, python_output, running, withdrawn

import homing
from homing import Client
from homing.testing import Mesh

FORKING_SERVER = """
import asyncio, homing, os, sys
async def work(*_):
    if not os.fork():
        os.read(0, 1)
        os._exit(0)
    print("forked", flush=True)
    await asyncio.Event().wait()
async def app(scope, *_):
    if scope["type"] == "http":
        await work()
async def main():
    me = await homing.connect()
    await me.serve(sys.argv[1] + "-raw", work)
    server = await me.serve_asgi(sys.argv[1], app, shutdown_timeout=600)
    print("serving", flush=True)
    await server.serve_forever()
asyncio.run(main())
"""
FORKING_ON_ACCEPT = """
import asyncio, homing, importlib, os, sys
async def app(scope, *_):
    if scope["type"] == "http":
        print("called", flush=True)
        await asyncio.Event().wait()
async def main():
    me = await homing.connect()
    server = await me.serve_asgi(sys.argv[1], app, shutdown_timeout=600)
    before = set(os.listdir("/dev/fd"))
    print("serving", flush=True)
    while set(os.listdir("/dev/fd")) <= before:
        await asyncio.sleep(0)
    if not os.fork():
        os.read(0, 1)
        os._exit(0)
    await server.serve_forever()
importlib.import_module(sys.argv[2]).run(main())
"""
FORKING_WITH_OWN_SOCKETS = """
import asyncio, homing, os, socket, sys
async def app(*_):
    pass
async def main():
    ours, theirs = socket.socketpair()
    socket.setdefaulttimeout(30)
    me = await homing.connect()
    await me.serve_asgi(sys.argv[1], app)
    if not os.fork():
        theirs.send(b"%d" % socket.getdefaulttimeout())
        os._exit(0)
    os.wait()
    print(os.get_blocking(ours.fileno()), ours.recv(2, socket.MSG_DONTWAIT).decode())
asyncio.run(main())
"""
FORKING_CLIENT = """
import homing, os, sys
service, url = sys.argv[1], f"agent://worker/{sys.argv[1]}-web"
with (
    homing.sync.connect() as me,
    me.httpx(verify=False) as http,
    me.serve(service, lambda _, writer: writer.write(b"serving")),
    me.open("worker", service) as (reader, writer),
):
    http.get(url)
    if not os.fork():
        assert (http.get(url).text, me.info().name) == ("web", "planner")
        with homing.sync.connect() as own:
            own.ping("worker")
        sys.exit()
    assert os.wait()[1] == 0
    writer.write_eof()
    print(reader.read().decode(), http.get(url).text)
"""
SERVER = """
import homing, sys
def handle(reader, writer):
    reader.read()
    writer.write(b"other")
try:
    homing.sync.connect().serve(sys.argv[1], handle, shared=sys.argv[2] == "True")
except homing.AlreadyExists:
    print("taken", flush=True)
else:
    print("serving", flush=True)
    sys.stdin.read()
"""


async def test_a_forked_child_does_not_keep_a_dead_servers_streams(
    mesh: Mesh, me: Client, worker: Client, service: str
) -> None:
    async with running(mesh["worker"], sys.executable, "-c", FORKING_SERVER, service) as program:
        await program.stdout.readline()
        reader, _ = await me.open("worker", f"{service}-raw")
        call = asyncio.create_task(me.httpx(verify=False).post(f"agent://worker/{service}"))
        for _ in range(2):
            assert await program.stdout.readline() == b"forked\n"
        program.kill()
        with pytest.raises(homing.StreamBroken):
            await reader.read()
        with pytest.raises(httpx.HTTPError):
            (await call).raise_for_status()
        for name in service, f"{service}-raw":
            await withdrawn(me, name)
            await worker.serve(name, echo)

        (abandoned,) = mesh["worker"].home.glob(".asgi-*")
        await worker.serve_asgi(f"{service}-new", Response())
        assert not abandoned.exists()


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
async def test_a_forked_child_does_not_keep_a_connection_that_was_just_accepted(
    mesh: Mesh, me: Client, service: str, loop: str
) -> None:
    command = sys.executable, "-c", FORKING_ON_ACCEPT, service, loop
    async with running(mesh["worker"], *command) as program:
        await program.stdout.readline()
        call = asyncio.create_task(me.httpx(verify=False).post(f"agent://worker/{service}"))
        assert await program.stdout.readline() == b"called\n"
        program.kill()
        with pytest.raises(httpx.HTTPError):
            (await asyncio.wait_for(call, WAIT)).raise_for_status()


async def test_a_fork_leaves_the_programs_own_sockets_alone(mesh: Mesh, service: str) -> None:
    command = sys.executable, "-c", FORKING_WITH_OWN_SOCKETS, service
    async with running(mesh["worker"], *command) as program:
        assert await program.stdout.readline() == b"True 30\n"


async def test_a_forked_child_uses_the_client_without_disturbing_its_parent(
    mesh: Mesh, worker: Client, service: str
) -> None:
    async def call_back(reader: asyncio.StreamReader, writer: homing.StreamWriter) -> None:
        await reader.read()
        async with worker.open("planner", service) as (answer, _):
            writer.write(await answer.read())

    await worker.serve(service, call_back)
    await worker.serve_asgi(f"{service}-web", Response("web"))
    output = await python_output(mesh["planner"], "-c", FORKING_CLIENT, service)
    assert output == "serving web\n"


@pytest.mark.parametrize("server", ["uvicorn", "gunicorn"])
async def test_workers_share_a_service(mesh: Mesh, me: Client, server: str, tmp_path: Path) -> None:
    async def both_answer() -> None:
        async with httpx.AsyncClient(transport=me.transport(), timeout=60) as http:
            pids.add(int((await http.get("agent://worker/workers")).text))
        assert len(pids) == 2

    pids, tests, socket = set(), PACKAGE / "tests", tmp_path / "socket"
    flags = {
        "uvicorn": [f"--app-dir={tests}", f"--uds={socket}"],
        "gunicorn": [f"--chdir={tests}", f"--bind=unix:{socket}", "-kasgi", "--no-control-socket"],
    }
    command = sys.executable, "-m", server, "--workers=2", *flags[server], "workers:app"
    async with running(mesh["worker"], *command) as program:
        try:
            for _ in range(2):
                assert await program.stdout.readline() == b"serving\n"
            await eventually(both_answer)
        finally:
            program.terminate()
            await program.wait()


@pytest.mark.parametrize("shared", [False, True])
async def test_other_programs_share_a_service_only_if_both_ask(
    mesh: Mesh, me: Client, worker: Client, service: str, shared: bool
) -> None:
    async def ask() -> bytes:
        async with me.open("worker", service) as (reader, writer):
            writer.write(b"this")
            writer.write_eof()
            return await reader.read()

    await worker.serve(service, echo, shared=shared)
    async with running(mesh["worker"], sys.executable, "-c", SERVER, service, shared) as program:
        assert await program.stdout.readline() == (b"serving\n" if shared else b"taken\n")
        assert {await ask(), await ask()} == ({b"this", b"other"} if shared else {b"this"})
