"""The official MCP and A2A SDKs, with each other and with the command line."""

import asyncio
import itertools
import re
import sys
from pathlib import Path
from types import ModuleType, SimpleNamespace

import httpx
import httpx2
import mcp
import pytest
from a2a.client import Client as A2AClient
from a2a.client import ClientConfig, create_client
from a2a.helpers import get_stream_response_text, new_text_message
from a2a.server.agent_execution import RequestContext
from a2a.server.events import EventQueue
from a2a.server.routes import create_agent_card_routes
from a2a.types import AgentCard, Role, SendMessageRequest
from mcp.client.streamable_http import streamable_http_client
from mcp.server.mcpserver import Context, MCPServer
from starlette.applications import Starlette
from support import PACKAGE, ROOT, Gate, eventually, python_output
from warehouse import CARD, Warehouse

import homing.a2a
import homing.mcp
from homing import Client
from homing.testing import Mesh


def new_server() -> MCPServer:
    server = MCPServer("test", log_level="WARNING")

    @server.tool()
    def caller(context: Context) -> str:
        return homing.mcp.caller(context).node_id

    return server


async def ask(client: A2AClient) -> list[str]:
    request = SendMessageRequest(message=new_text_message("bolts?", role=Role.ROLE_USER))
    return [get_stream_response_text(reply) async for reply in client.send_message(request)]


@pytest.mark.parametrize("mode", ["auto", "legacy"])
async def test_an_unchanged_mcp_application_knows_its_caller(
    me: Client, worker: Client, service: str, mode: str
) -> None:
    url = f"agent://worker/{service}/mcp"
    async with (
        worker.serve_asgi(service, new_server().streamable_http_app()),
        homing.mcp.http_client(me) as http,
        mcp.Client(streamable_http_client(url, http_client=http), mode=mode) as client,
    ):
        assert (await client.call_tool("caller")).content[0].text == me.node_id


async def test_a_server_with_the_interface_of_fastmcp_is_served(
    me: Client, worker: Client, service: str
) -> None:
    server = MCPServer("test", log_level="WARNING")

    @server.tool()
    def caller(context: Context) -> str:
        return homing.mcp.caller(SimpleNamespace(request_context=context.request_context)).node_id

    def http_app(path: str) -> object:
        app = server.streamable_http_app(streamable_http_path=path)
        app.state.path = path
        return app

    async with (
        homing.mcp.serve(worker, SimpleNamespace(http_app=http_app), service=service, path="/own"),
        mcp.Client(homing.mcp.transport(me, f"agent://worker/{service}")) as client,
    ):
        assert (await client.call_tool("caller")).content[0].text == me.node_id
    with pytest.raises(homing.PermissionDenied):
        homing.mcp.caller(SimpleNamespace(request_context=None))
    with pytest.raises(homing.Usage, match="serve_asgi"):
        homing.mcp.serve(worker, http_app("/"))


async def test_a_session_that_ends_well_is_not_logged_as_failed(
    me: Client, worker: Client, service: str
) -> None:
    async def outcomes() -> list[str]:
        calls = (await me.calls(service=service)).calls
        streams = [call.outcome for call in calls if call.kind == "stream"]
        assert len(streams) >= 2, "one finds the protocol, and one carries the requests"
        return streams

    async with homing.mcp.serve(worker, new_server(), service=service):
        transport = homing.mcp.transport(me, f"agent://worker/{service}")
        async with mcp.Client(transport) as client:
            await client.call_tool("caller")
        await eventually(outcomes)
        assert set(await outcomes()) == {"ok"}


@pytest.mark.own_mesh
async def test_a_caller_that_may_search_lists_and_calls_only_that(
    me: Client, worker: Client
) -> None:
    server, ran = MCPServer("notes", log_level="WARNING"), []

    @server.tool()
    def search(context: Context) -> str:
        return homing.mcp.caller(context).node_id

    @server.tool()
    def delete() -> None:
        ran.append("delete")

    async def recorded() -> None:
        calls = (await worker.calls(service="mcp")).calls
        tools = [(call.tool, call.outcome, call.rule) for call in calls if call.tool]
        assert sorted(tools) == 2 * [("delete", "denied", "grant")] + 2 * [
            ("search", "ok", "grant")
        ]

    await worker.approve(me, limits={"mcp": {"tools": "search"}})
    async with homing.mcp.serve(worker, server):
        for mode in "auto", "legacy":
            async with mcp.Client(homing.mcp.transport(me, "agent://worker"), mode=mode) as client:
                assert [tool.name for tool in (await client.list_tools()).tools] == ["search"]
                assert (await client.call_tool("search")).content[0].text == me.node_id
                with pytest.raises(mcp.MCPError, match="grant"):
                    await client.call_tool("delete")
    assert not ran
    await eventually(recorded)


async def test_served_tools_are_found_under_any_name(
    me: Client, worker: Client, service: str
) -> None:
    async with homing.mcp.serve(worker, new_server(), service=service):
        found = await me.tools("caller", server=f"worker/{service}", timeout=120)
        done = await me.call_tool(found.tools[0].server, found.tools[0].name)
        assert done.result["content"][0]["text"] == me.node_id


async def test_the_cli_reaches_an_mcp_server(mesh: Mesh, worker: Client, service: str) -> None:
    bridge = mcp.StdioServerParameters(
        command=str(homing.find_binary()),
        args=["mcp", "connect", f"worker/{service}"],
        env=mesh["planner"].env,
    )
    async with (
        homing.mcp.serve(worker, new_server(), service=service),
        mcp.Client(mcp.stdio_client(bridge, sys.__stderr__)) as client,
    ):
        assert (await client.call_tool("caller")).content[0].text == mesh["planner"].node_id


async def test_the_transport_reaches_a_stdio_server(mesh: Mesh, me: Client, service: str) -> None:
    program = str(ROOT / "crates/homing/tests/python/mcp_server.py")
    mesh["worker"].run("mcp", "expose", "--name", service, "--", sys.executable, program)
    transport = homing.mcp.transport(me, f"agent://worker/{service}")
    async with mcp.Client(transport, mode="legacy") as client:
        assert (await client.call_tool("add", {"a": 1, "b": 2})).content[0].text == "3"


@pytest.mark.parametrize(("module", "package"), [("a2a", "a2a-sdk"), ("mcp", "mcp")])
async def test_an_older_library_is_named_when_the_import_fails(
    tmp_path: Path, module: str, package: str
) -> None:
    (tmp_path / f"{module}.py").touch()
    (metadata := tmp_path / f"{package.replace('-', '_')}-0.3.26.dist-info").mkdir()
    (metadata / "METADATA").write_text(f"Name: {package}\nVersion: 0.3.26\n")
    program = f"""
import sys; sys.path.insert(0, sys.argv[1])
try: import homing.{module}
except ImportError as error: print(error)
"""
    output = await python_output(None, "-c", program, tmp_path)
    oldest = re.search(rf'"{package}\S*>=([\d.]+)', (PACKAGE / "pyproject.toml").read_text())[1]
    assert f"needs {package} {oldest} or newer, but 0.3.26 is installed" in output


async def test_connection_errors_keep_their_type(me: Client) -> None:
    with pytest.raises(homing.NoSuchService):
        await mcp.Client(homing.mcp.transport(me, "agent://worker/none")).__aenter__()
    with pytest.raises(homing.NoSuchService):
        await homing.a2a.connect(me, "agent://worker/none")


async def test_unchanged_clients_reach_an_a2a_agent(
    mesh: Mesh, me: Client, worker: Client, service: str
) -> None:
    async with (
        homing.a2a.serve(worker, Warehouse(), CARD, service=service),
        httpx.AsyncClient(transport=me.transport(), timeout=60) as http,
    ):
        client = await create_client(f"agent://worker/{service}", ClientConfig(httpx_client=http))
        assert await ask(client) == ["420 bolts"]
        command = "a2a", "call", "worker", "nuts?", "--service", service
        assert (await asyncio.to_thread(mesh["planner"].run, *command))["text"] == "75 nuts"


async def test_a_local_card_leads_back_to_its_agent_by_any_url(
    me: Client, worker: Client, service: str
) -> None:
    card = AgentCard(name="Warehouse")
    local = "http://127.0.0.1:9000/rpc"
    card.supported_interfaces.add(url=local, protocol_binding="JSONRPC", protocol_version="1.0")
    host = f"{service}.worker.agent.internal"
    bases = f"http://{host}", f"https://{host}", f"agent://worker/{service}"
    async with homing.a2a.serve(worker, Warehouse(), card, service=service):
        for base in bases:
            # Unlike me.httpx(), this reaches no other host.
            async with httpx.AsyncClient(transport=me.transport(), timeout=60) as http:
                found = (await http.get(f"{base}/.well-known/agent-card.json")).json()
                assert found["supportedInterfaces"][0]["url"] == f"{base}/rpc"
                client = await create_client(base, ClientConfig(httpx_client=http))
                assert await ask(client) == ["420 bolts"]


async def test_a_card_at_another_path_is_found(me: Client, worker: Client, service: str) -> None:
    app = Starlette(routes=create_agent_card_routes(CARD, card_url="/api/card.json"))
    async with worker.serve_asgi(service, app, card_path="/api/card.json"), me.httpx() as http:
        response = await http.get(f"agent://worker/{service}/.well-known/agent-card.json")
        assert response.json()["name"] == CARD.name


@pytest.mark.parametrize("url", ["http://other.invalid/rpc", "agent://other/a2a/rpc"])
async def test_the_host_in_a_card_is_ignored(
    me: Client, worker: Client, service: str, url: str
) -> None:
    card = AgentCard(name="Warehouse")
    card.supported_interfaces.add(url=url, protocol_binding="JSONRPC", protocol_version="1.0")
    async with (
        homing.a2a.serve(worker, Warehouse(), card, service=service),
        homing.a2a.connect(me, f"agent://worker/{service}") as client,
    ):
        assert await ask(client) == ["420 bolts"]


class Receptionist(Warehouse):
    """Answers with the caller's identity and one of its headers."""

    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        call = context.call_context
        assert call.user.is_authenticated
        facts = homing.a2a.caller(context).name, call.user.user_name, call.state["headers"]["badge"]
        await event_queue.enqueue_event(new_text_message(" ".join(facts)))


async def test_every_advertised_interface_is_served_and_knows_its_caller(
    me: Client, worker: Client, service: str
) -> None:
    card = AgentCard(name="Reception", capabilities={"streaming": True})
    for binding, version, path in (
        ("HTTP+JSON", "1.0", "/"),
        ("HTTP+JSON", "0.3", "/old/rest"),
        ("JSONRPC", "1.0", "/rpc"),
        ("JSONRPC", "0.3.0", "/"),
    ):
        url = f"agent://worker/{service}{path}"
        card.supported_interfaces.add(url=url, protocol_binding=binding, protocol_version=version)
    await homing.a2a.serve(worker, Receptionist(), card, service=service)
    async with httpx.AsyncClient(transport=me.transport(), headers={"badge": "7"}) as http:
        for interface, streaming in itertools.product(card.supported_interfaces, [False, True]):
            only = AgentCard(supported_interfaces=[interface], capabilities=card.capabilities)
            bindings = [interface.protocol_binding]
            config = ClientConfig(
                streaming, httpx_client=http, supported_protocol_bindings=bindings
            )
            assert await ask(await create_client(only, config)) == [f"planner {me.node_id} 7"]


@pytest.mark.parametrize("library", [httpx, httpx2])
async def test_an_a2a_client_keeps_the_settings_of_its_config(
    me: Client, worker: Client, service: str, library: ModuleType
) -> None:
    await homing.a2a.serve(worker, Receptionist(), CARD, service=service)
    template = library.AsyncClient(transport=me.transport(), headers={"badge": "8"})
    url = f"agent://worker/{service}"
    async with homing.a2a.connect(me, url, ClientConfig(httpx_client=template)) as client:
        assert await ask(client) == [f"planner {me.node_id} 8"]
    with pytest.raises(homing.Usage, match="gRPC"):
        homing.a2a.connect(me, url, ClientConfig(supported_protocol_bindings=["GRPC"]))


@pytest.mark.parametrize(
    "fields",
    [
        {"supported_interfaces": [{"protocol_binding": "GRPC", "protocol_version": "1.0"}]},
        {"supported_interfaces": [{"protocol_binding": "JSONRPC", "protocol_version": "2.0"}]},
        {"capabilities": {"push_notifications": True}},
        {"capabilities": {"extended_agent_card": True}},
        {"signatures": [{"signature": "over the card without interfaces"}]},
    ],
)
async def test_a_card_that_promises_more_is_refused(worker: Client, fields: dict) -> None:
    with pytest.raises(homing.Usage):
        await homing.a2a.serve(worker, Warehouse(), AgentCard(**fields))


async def test_a_card_is_published_only_once_it_is_served(worker: Client) -> None:
    with pytest.raises(homing.Usage, match="reserved"):
        await homing.a2a.serve(worker, Warehouse(), CARD, service="card", publish=True)
    with pytest.raises(homing.NotFound):
        await worker.card()


@pytest.mark.parametrize("mode", ["auto", "legacy"])
async def test_closing_an_mcp_server_waits_for_tools_but_not_for_subscribers(
    me: Client, worker: Client, service: str, mode: str
) -> None:
    tools, gate = new_server(), Gate()
    tools.tool(name="work")(gate.hold)
    server = await homing.mcp.serve(worker, tools, service=service, shutdown_timeout=600)
    transport = homing.mcp.transport(me, f"agent://worker/{service}")
    async with mcp.Client(transport, mode=mode) as client:
        await client.list_tools()
        call = asyncio.create_task(client.call_tool("work"))
        await gate.entered.wait()
        server.close()
        await gate.open_once_withdrawn(me, service)
        assert (await call).content[0].text == "done"
        await server.wait_closed()
