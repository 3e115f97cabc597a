"""A tag in place of a peer."""

import contextlib
from collections.abc import AsyncIterator

import httpx
import mcp
import pytest
from mcp.server.mcpserver import MCPServer
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from support import eventually

import homing.mcp
from homing import Client
from homing.testing import Mesh

pytestmark = pytest.mark.own_mesh
NAMES = {"one", "two"}
URL = "http://web.gpu.tag.agent.internal"


@contextlib.asynccontextmanager
async def replica(mesh: Mesh, name: str, token: str) -> AsyncIterator[None]:
    def page(request: Request) -> PlainTextResponse:
        session = {"mcp-session-id": f"of-{name}"} if request.method == "POST" else {}
        return PlainTextResponse(name, headers=session)

    tools: MCPServer[None] = MCPServer(name)
    tools.tool(name="who")(lambda: name)
    async with mesh.add(name).connect() as member:
        await member.join_fleet(token)
        async with (
            member.serve_asgi("web", Starlette(routes=[Route("/", page, methods=["GET", "POST"])])),
            homing.mcp.serve(member, tools),
        ):
            yield


async def test_requests_are_spread_and_sessions_stay(mesh: Mesh, me: Client) -> None:
    await me.create_fleet("lab")
    token = (await me.invite(tags="gpu")).token
    async with replica(mesh, "one", token), replica(mesh, "two", token), me.httpx() as http:
        seen = set()

        async def both_have_answered() -> None:
            response = await http.get(URL)
            assert response.extensions["peer"].node_id == mesh[response.text].node_id
            seen.add(response.text)
            assert seen == NAMES

        await eventually(both_have_answered, httpx.ConnectError)

        first = await http.post("agent://gpu.lab.tag/web/")
        session = {"mcp-session-id": first.headers["mcp-session-id"]}
        for _ in range(8):
            assert (await http.get("agent://gpu.lab.tag/web/", headers=session)).text == first.text

        async with mcp.Client(homing.mcp.transport(me, "agent://tag:gpu"), mode="legacy") as client:
            answers = {(await client.call_tool("who")).content[0].text for _ in range(8)}
        assert len(answers) == 1

        with pytest.raises(homing.Usage, match="is a tag"):
            await me.revoke("tag:gpu")
