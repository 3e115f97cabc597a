"""What an open client sees when a daemon restarts or crashes."""

import asyncio
import random

import httpx
import pytest
from starlette.responses import PlainTextResponse
from support import WAIT, echo, eventually

import homing
from homing import Client
from homing.testing import Agent, Mesh

pytestmark = pytest.mark.own_mesh


async def bounce(agent: Agent, how: str) -> None:
    await asyncio.to_thread(getattr(agent, how))
    await asyncio.to_thread(agent.start)


@pytest.mark.parametrize("how", ["stop", "kill"])
@pytest.mark.parametrize("who", ["planner", "worker"])
async def test_streams_break_sessions_resume_and_servers_return(
    mesh: Mesh, me: Client, worker: Client, who: str, how: str
) -> None:
    async def call() -> tuple[asyncio.StreamReader, homing.StreamWriter]:
        reader, writer = await me.open("worker", "plain")
        writer.write(b"hello\n")
        assert await reader.readline() == b"hello\n"
        return reader, writer

    data = random.Random(3).randbytes(4_000_000)
    await worker.serve("plain", echo)
    await worker.serve("session", echo, resume=True)
    plain, _ = await call()
    reader, writer = await me.open("worker", "session", resume=True)
    writer.write(data)
    writer.write_eof()
    start = await reader.readexactly(100_000)

    await bounce(mesh[who], how)

    with pytest.raises(homing.StreamBroken):
        await plain.read()
    assert start + await reader.read() == data
    (await eventually(call))[1].close()


async def test_an_asgi_application_returns(mesh: Mesh, me: Client, worker: Client) -> None:
    async def get() -> None:
        assert (await http.get("https://worker.agent.internal/")).text == "up"

    async def app(scope: dict, *channels: object) -> None:
        if scope["type"] == "http":
            await PlainTextResponse("up")(scope, *channels)

    async with worker.serve_asgi("http", app), me.httpx() as http:
        await get()
        await bounce(mesh["worker"], "stop")
        await eventually(get, httpx.TransportError)


@pytest.mark.parametrize("how", ["stop", "kill"])
async def test_subscriptions_have_no_gaps_or_duplicates(
    mesh: Mesh, me: Client, worker: Client, how: str
) -> None:
    async def subscribed() -> None:
        assert [each for each in (await me.topics()).subscribers if each.keep]

    async def emit(text: str) -> None:
        await me.send("worker", text)
        assert (await me.publish("builds", text)).peers == 1

    feeds = await worker.inbox(follow=True), await worker.subscribe("builds", keep=True)
    events = await worker.events()
    await eventually(subscribed)
    await emit("acknowledged")
    await emit("in progress")
    for feed in feeds:
        await (await feed.receive(WAIT)).ack()
        assert (await feed.receive(WAIT)).text == "in progress"

    await asyncio.to_thread(getattr(mesh["worker"], how))
    await emit("while down")
    await asyncio.to_thread(mesh["worker"].start)

    for feed in feeds:
        assert (await feed.receive(WAIT)).text == "while down"
    assert [message.text async for message in worker.inbox()] == ["in progress", "while down"]
    while (await events.receive(WAIT)).kind != "lagged":
        pass


async def test_calls_wait_for_the_daemon(mesh: Mesh, me: Client) -> None:
    async with homing.connect(mesh["planner"].home, restart_timeout=0) as impatient:
        mesh["planner"].kill()
        waiting = asyncio.create_task(me.info())
        with pytest.raises(homing.DaemonNotRunning):
            await impatient.info()
        with pytest.raises(httpx.ConnectTimeout):
            await httpx.AsyncClient(transport=me.transport(), timeout=0).get("agent://worker/none")
    await asyncio.to_thread(mesh["planner"].start)
    assert (await waiting).address == me.address
