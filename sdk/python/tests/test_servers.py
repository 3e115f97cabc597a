"""Closing, replacing and sharing servers."""

import asyncio
import contextlib
import signal
import sys
from collections.abc import AsyncIterator

import httpx
import pytest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from support import WAIT, Gate, echo, running, withdrawn

import homing
from homing import Client, _acceptor, _asgi
from homing.testing import Mesh

RESPONSE = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ndone"
BLOCKING_SERVER = """
import homing, signal, sys
def handle(reader, writer):
    print("working", flush=True)
    writer.write(reader.readline())
homing._acceptor.IDLE_SECONDS = 60
signal.signal(signal.SIGINT, signal.default_int_handler)
server = homing.sync.connect().serve(sys.argv[1], handle)
try:
    print("serving", flush=True)
    server.serve_forever()
except KeyboardInterrupt:
    pass
"""
SIGNAL_TO_A_HANDLERS_THREAD = """
import homing, signal, sys, threading
def handle(reader, writer):
    reader.readline()
    signal.pthread_kill(threading.get_ident(), signal.SIGINT)
signal.signal(signal.SIGINT, signal.default_int_handler)
server = homing.sync.connect().serve(sys.argv[1], handle)
try:
    print("serving", flush=True)
    server.serve_forever()
except KeyboardInterrupt:
    print("interrupted", flush=True)
"""


async def serve(
    host: Client, kind: str, service: str, gate: Gate, **options: float
) -> homing.Server:
    """Serves HTTP requests that wait at the gate."""

    async def endpoint(_: Request) -> Response:
        return Response(await gate.hold())

    async def handler(reader: asyncio.StreamReader, writer: homing.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        await gate.hold()
        writer.write(RESPONSE)

    if kind == "asgi":
        return await host.serve_asgi(service, Starlette(routes=[Route("/", endpoint)]), **options)
    return await host.serve(service, handler, **options)


async def get(me: Client, service: str) -> str:
    async with httpx.AsyncClient(transport=me.transport(), timeout=60) as http:
        return (await http.get(f"agent://worker/{service}/")).raise_for_status().text


@pytest.mark.parametrize("how", ["close", "cancel", "client"])
@pytest.mark.parametrize("kind", ["asgi", "streams"])
async def test_closing_lets_a_running_request_finish(
    mesh: Mesh, me: Client, service: str, kind: str, how: str
) -> None:
    async def program() -> None:
        async with mesh["worker"].connect() as host:
            started.set_result(server := await serve(host, kind, service, gate))
            await (gate.entered.wait() if how == "client" else server.serve_forever())

    gate, started = Gate(), asyncio.get_running_loop().create_future()
    task = asyncio.create_task(program())
    server = await started
    call = asyncio.create_task(get(me, service))
    await gate.entered.wait()
    {"close": server.close, "cancel": task.cancel, "client": lambda: None}[how]()
    await gate.open_once_withdrawn(me, service)
    assert not task.done()
    assert await call == "done"
    with contextlib.suppress(asyncio.CancelledError):
        await task


async def test_a_request_on_its_way_to_a_closing_application_is_answered(
    me: Client, worker: Client, service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_asgi, "SETTLE_SECONDS_MAX", 60)
    server = await serve(worker, "asgi", service, gate := Gate())
    [exposed] = [each for each in (await worker.services()).services if each.name == service]
    # This stands for the daemon, which has connected and is about to write.
    reader, writer = await asyncio.open_unix_connection(exposed.target.path)
    with contextlib.closing(writer):
        server.close()
        await gate.open_once_withdrawn(me, service)
        writer.write(b"GET / HTTP/1.0\r\nhoming-peer-node-id: a\r\nhoming-peer-address: a\r\n\r\n")
        assert (await reader.read()).endswith(b"done")
    await server.wait_closed()


@pytest.mark.parametrize("kind", ["asgi", "streams"])
async def test_a_request_is_cut_after_the_shutdown_timeout(
    me: Client, worker: Client, service: str, kind: str
) -> None:
    await serve(worker, kind, service, gate := Gate(), shutdown_timeout=0.05)
    call = asyncio.create_task(get(me, service))
    await gate.entered.wait()
    await worker.close()
    with pytest.raises(httpx.HTTPError):
        await call


async def test_an_idle_handler_does_not_delay_closing(
    me: Client, worker: Client, service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_acceptor, "IDLE_SECONDS", 0.05)
    await worker.serve(service, echo, shutdown_timeout=600)
    reader, writer = await me.open("worker", service)
    writer.write(b"hello\n")
    await reader.readline()
    await worker.close()
    with pytest.raises(homing.StreamBroken):
        await reader.read()


async def test_a_handler_can_close_its_own_server(mesh: Mesh, me: Client, service: str) -> None:
    def handle(_: object, writer: homing.sync.StreamWriter) -> None:
        server.close()
        writer.write(b"closed")

    with homing.sync.connect(mesh["worker"].home) as worker:
        server = worker.serve(service, handle, shutdown_timeout=600)
        async with me.open("worker", service) as (reader, _):
            assert await reader.read() == b"closed"


async def test_ctrl_c_lets_a_blocking_handler_finish(mesh: Mesh, me: Client, service: str) -> None:
    async with running(mesh["worker"], sys.executable, "-c", BLOCKING_SERVER, service) as program:
        await program.stdout.readline()
        async with me.open("worker", service) as (reader, writer):
            await program.stdout.readline()
            program.send_signal(signal.SIGINT)
            await withdrawn(me, service)
            writer.write(b"the rest\n")
            assert await reader.read() == b"the rest\n"
        assert await program.wait() == 0


async def test_ctrl_c_is_noticed_although_it_does_not_wake_the_main_thread(
    mesh: Mesh, me: Client, service: str
) -> None:
    command = sys.executable, "-c", SIGNAL_TO_A_HANDLERS_THREAD, service
    async with running(mesh["worker"], *command) as program:
        await program.stdout.readline()
        async with me.open("worker", service) as (reader, writer):
            writer.write(b"now\n")
            await reader.read()
        assert await asyncio.wait_for(program.stdout.readline(), WAIT) == b"interrupted\n"


async def test_a_cell_that_runs_again_replaces_its_servers(
    mesh: Mesh, me: Client, worker: Client, service: str
) -> None:
    events = []

    async def cell(host: Client, text: str) -> None:
        @contextlib.asynccontextmanager
        async def lifespan(_: Starlette) -> AsyncIterator[None]:
            events.append(f"start {text}")
            yield
            events.append(f"stop {text}")

        async def handler(_: object, writer: homing.StreamWriter) -> None:
            writer.write(text.encode())

        app = Starlette(routes=[Route("/", Response(text))], lifespan=lifespan)
        await host.serve_asgi(service, app)
        await host.serve(f"{service}-raw", handler)

    async with mesh["worker"].connect() as reconnected:
        for host, text in (worker, "a"), (worker, "b"), (reconnected, "c"):
            await cell(host, text)
            assert await get(me, service) == text
            async with me.open("worker", f"{service}-raw") as (reader, _):
                assert await reader.read() == text.encode()
        assert events == ["start a", "stop a", "start b", "stop b", "start c"]
        with pytest.raises(homing.AlreadyExists, match="another handler"):
            await reconnected.serve(f"{service}-raw", echo)
