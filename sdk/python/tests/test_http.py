"""httpx clients and ASGI applications through the tunnel."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

import httpx
import pytest
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route
from support import Accepted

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


async def test_failures_are_httpx_errors_with_a_cause(http: httpx.AsyncClient) -> None:
    for url, cause in ("agent://worker/none", homing.NoSuchService), ("agent://a_b/", homing.Usage):
        with pytest.raises(httpx.ConnectError) as raised:
            await http.get(url)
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
