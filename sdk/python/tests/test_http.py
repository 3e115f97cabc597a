"""httpx clients and ASGI applications through the tunnel."""

import asyncio
import contextlib
import gc
import os
from collections.abc import AsyncIterator
from pathlib import Path
from types import ModuleType

import httpx
import httpx2
import pytest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route
from support import Accepted, eventually

import homing
from homing import Client
from homing.testing import Mesh


async def describe(request: Request) -> Response:
    body = (await request.body()).decode()
    return JSONResponse([request.scope["peer"].node_id, request.url.query, body])


async def endless(request: Request) -> Response:
    async def events() -> AsyncIterator[str]:
        try:
            yield "data: first\n\n"
            await asyncio.Event().wait()
        finally:
            request.app.state.disconnected.set()

    return StreamingResponse(events(), media_type="text/event-stream")


@pytest.fixture
async def app(worker: Client, service: str) -> AsyncIterator[Starlette]:
    routes = [Route("/who", describe, methods=["GET", "POST"]), Route("/endless", endless)]
    app = Starlette(routes=routes)
    app.state.disconnected = asyncio.Event()
    async with worker.serve_asgi(service, app):
        yield app


@pytest.fixture
async def http(me: Client) -> AsyncIterator[httpx.AsyncClient]:
    async with httpx.AsyncClient(transport=me.transport(), timeout=60) as client:
        yield client


@pytest.mark.usefixtures("app")
async def test_every_url_form_reaches_the_service_and_follows_redirects(
    me: Client, worker: Client, service: str
) -> None:
    bases = [
        f"agent://worker/{service}",
        f"agent://[{worker.address}]/{service}",
        f"agent://{worker.node_id}/{service}",
        f"https://{service}.Worker.agent.internal",
        f"http://{service}.worker.agent.internal.:8080",
        f"http://{service}.{worker.address.replace(':', '-')}.address.agent.internal",
    ]
    # The default transport answers by itself, so an unmatched URL cannot leave this process.
    elsewhere = httpx.MockTransport(lambda _: httpx.Response(418))
    async with me.httpx(follow_redirects=True, transport=elsewhere) as http:
        for base in bases:
            response = await http.post(f"{base}/who/?a=%2F", content="body")
            assert response.json() == [me.node_id, "a=%2F", "body"], base
            assert response.extensions["peer"].node_id == worker.node_id
        assert (await http.get("http://other.invalid/")).status_code == 418


@pytest.mark.usefixtures("app")
async def test_a_caller_cannot_choose_its_identity(
    me: Client, http: httpx.AsyncClient, service: str
) -> None:
    response = await http.get(f"agent://worker/{service}/who", headers={"Homing-Peer-Node-Id": "0"})
    assert response.json()[0] == me.node_id


async def test_responses_stream_until_the_client_leaves(
    app: Starlette, http: httpx.AsyncClient, service: str
) -> None:
    async with http.stream("GET", f"agent://worker/{service}/endless") as response:
        assert await anext(response.aiter_lines()) == "data: first"
    await app.state.disconnected.wait()


@pytest.mark.parametrize("library", [httpx, httpx2])
async def test_failures_are_errors_of_the_library_with_a_cause(
    me: Client, library: ModuleType
) -> None:
    assert isinstance(me.transport(), httpx.AsyncBaseTransport)
    for url, cause in ("agent://worker/none", homing.NoSuchService), ("agent://a_b/", homing.Usage):
        with pytest.raises(library.ConnectError) as raised:
            await library.AsyncClient(transport=me.transport()).get(url)
        assert isinstance(raised.value.__cause__, cause)


async def test_a_silent_server_times_out(
    worker: Client, http: httpx.AsyncClient, service: str
) -> None:
    await worker.serve(service, Accepted())
    with pytest.raises(httpx.ReadTimeout):
        await http.get(f"agent://worker/{service}", timeout=httpx.Timeout(60, read=0.05))


async def test_a_truncated_body_without_a_length_is_an_error(
    worker: Client, http: httpx.AsyncClient, service: str
) -> None:
    await worker.serve(service, accepted := Accepted())
    request = http.build_request("GET", f"agent://worker/{service}")
    sending = asyncio.create_task(http.send(request, stream=True))
    _, writer = await accepted.get()
    writer.write(b"HTTP/1.0 200 OK\r\n\r\nthe first half")
    response = await sending
    writer.abort()
    with pytest.raises(httpx.ReadError):
        await response.aread()


async def test_a_failed_startup_is_an_exception(worker: Client, service: str) -> None:
    def lifespan(_: Starlette) -> contextlib.AbstractAsyncContextManager:
        raise RuntimeError("no database")

    with pytest.raises(homing.Internal, match="failed to start"):
        await worker.serve_asgi(service, Starlette(lifespan=lifespan))


@pytest.mark.usefixtures("app")
async def test_the_blocking_client_streams_uploads(mesh: Mesh, service: str) -> None:
    def post() -> list[str]:
        with homing.sync.connect(mesh["planner"].home) as me, me.httpx() as http:
            return http.post(f"agent://worker/{service}/who", content=iter([b"a", b"b"])).json()

    assert await asyncio.to_thread(post) == [mesh["planner"].node_id, "", "ab"]


@pytest.mark.usefixtures("app")
async def test_limits_apply_to_agents(me: Client, service: str) -> None:
    limits, timeout = httpx.Limits(max_connections=1), httpx.Timeout(60, pool=0.05)
    async with (
        me.httpx(limits=limits, timeout=timeout) as http,
        http.stream("GET", f"agent://worker/{service}/endless"),
    ):
        with pytest.raises(httpx.PoolTimeout):
            await http.get(f"agent://worker/{service}/who")


@pytest.mark.usefixtures("small_heap")
async def test_a_dropped_response_frees_its_connection(
    app: Starlette, http: httpx.AsyncClient, service: str
) -> None:
    await http.send(http.build_request("GET", f"agent://worker/{service}/endless"), stream=True)
    gc.collect()
    await app.state.disconnected.wait()


@pytest.mark.usefixtures("small_heap")
async def test_dropped_clients_free_their_descriptors(
    mesh: Mesh, me: Client, worker: Client, service: str, tmp_path: Path
) -> None:
    def descriptors() -> int:
        gc.collect()
        return len(os.listdir("/dev/fd"))

    async def freed() -> None:
        assert descriptors() <= before

    await worker.expose_held(service, homing.models.Target(kind="directory", path=str(tmp_path)))
    url, blocking = f"agent://worker/{service}/", homing.sync.connect(mesh["planner"].home)
    before = descriptors()
    assert blocking.httpx2(verify=False).get(url).is_success
    assert (await me.httpx(verify=False).get(url)).is_success
    await eventually(freed)


async def test_links_lead_back_if_the_host_is_kept(
    worker: Client, http: httpx.AsyncClient, service: str
) -> None:
    link = Route("/link", lambda request: Response(str(request.url_for("describe"))))
    app = Starlette(routes=[link, Route("/who", describe)])
    await worker.serve_asgi(service, app, keep_host=True)
    assert (await http.get((await http.get(f"agent://worker/{service}/link")).text)).is_success


async def test_only_asgi_applications_are_served(worker: Client, service: str) -> None:
    for app in lambda environ, start_response: [], "main:app":
        with pytest.raises(homing.Usage, match="WsgiToAsgi"):
            await worker.serve_asgi(service, app)


async def test_an_applications_annotations_are_not_evaluated(worker: Client, service: str) -> None:
    async def app(scope: Unimported, receive: object, send: object) -> None: ...  # noqa: F821

    async with worker.serve_asgi(service, app):
        assert service in [offered.name for offered in (await worker.services()).services]


async def test_a_blocking_client_can_take_over_an_upgraded_connection(
    mesh: Mesh, worker: Client, service: str
) -> None:
    async def switch(reader: asyncio.StreamReader, writer: homing.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: shout\r\n\r\n")
        writer.write((await reader.read(1)).upper())

    def shout() -> bytes:
        url, headers = f"agent://worker/{service}", {"connection": "upgrade", "upgrade": "shout"}
        with (
            homing.sync.connect(mesh["planner"].home) as me,
            httpx2.Client(transport=me.transport()).stream("GET", url, headers=headers) as response,
        ):
            response.extensions["network_stream"].write(b"a")
            return response.extensions["network_stream"].read(1)

    await worker.serve(service, switch)
    assert await asyncio.to_thread(shout) == b"A"


async def test_pooled_connections_follow_a_name_to_its_new_holder() -> None:
    async with Mesh(names=["planner", "old", "new"]) as mesh, contextlib.AsyncExitStack() as stack:
        me = await stack.enter_async_context(mesh["planner"].connect())
        http = await stack.enter_async_context(me.httpx())
        for name in "old", "new":
            holder = await stack.enter_async_context(mesh[name].connect())
            await holder.serve_asgi("api", Starlette(routes=[Route("/", Response(name))]))
            await me.set_alias("current", holder)
            # Asking again and again keeps the pooled connection from expiring.
            while (await http.get("agent://current/api/")).text != name:
                await asyncio.sleep(0.02)
