"""A server and a client for the rules for tools, both built on the official SDK.

`mcp_rules.py serve LOG` uses stdio, and `mcp_rules.py serve LOG PORT-FILE KIND` listens on $PORT.
Each call of a tool is appended to LOG.
`mcp_rules.py use ROUTES` takes a JSON array of `[mode, URL or command]`, and prints a line for each.
`mcp_rules.py follow ROUTES APPROVE` also changes its own grant, with the command in the JSON array APPROVE."""

import asyncio
import json
import os
import socket
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path

import mcp.client.session
import uvicorn
from mcp import Client, MCPError, StdioServerParameters
from mcp.server.mcpserver import MCPServer

# After 10 s the client takes a server for an old one, and Python can take longer to start it on a
# busy machine. Here the limit only detects a hang.
mcp.client.session.DISCOVER_TIMEOUT_SECONDS = 120.0


def serve(log: str, port_file: str = "", kind: str = "") -> None:
    server = MCPServer("library")

    def note(tool: str) -> str:
        with open(log, "a") as file:
            print(tool, file=file)
        return f"{tool} done"

    @server.tool()
    def search(text: str) -> str:
        """Finds books."""
        return note("search")

    @server.tool()
    def delete() -> str:
        """Removes all books."""
        return note("delete")

    if not port_file:
        return server.run()
    listener = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
    Path(port_file).touch()
    app = server.sse_app() if kind == "sse" else server.streamable_http_app(json_response=kind == "json")
    uvicorn.Server(uvicorn.Config(app, log_level="warning")).run(sockets=[listener])


def target(route: str | list[str]) -> str | StdioServerParameters:
    if isinstance(route, str):
        return route
    return StdioServerParameters(command=route[0], args=route[1:], env=dict(os.environ))


async def use(mode: str, route: str | list[str]) -> list[object]:
    async with Client(target(route), mode=mode) as client:
        names = [tool.name for tool in (await client.list_tools()).tools]
        refusal = None
        try:
            await client.call_tool("delete", {})
        except MCPError as error:
            refusal = error.error.data["homing"]["code"]
        found = await client.call_tool("search", {"text": "a secret"})
        return [names, refusal, found.content[0].text]


async def approve(*limits: str) -> None:
    services = [f"--service={name}" for name in ["mcp", "events", "json", "sse"]]
    command = [*json.loads(sys.argv[3]), *services, *limits]
    await asyncio.to_thread(subprocess.run, command, check=True, capture_output=True)


async def follow(mode: str, route: str | list[str], rate: int) -> list[object]:
    changed = asyncio.Event()

    async def on_message(message: object) -> None:
        if getattr(message, "method", None) == "notifications/tools/list_changed":
            changed.set()

    async def tools_under(tool: str) -> list[str]:
        wanted = {"tools_list_changed": True, "resource_subscriptions": ["test://a"]}
        async with nullcontext() if mode == "legacy" else client.listen(**wanted) as events:
            await client.list_tools()
            changed.clear()
            await approve("--tool", tool)
            await asyncio.wait_for(anext(events) if events else changed.wait(), 60)
        return [tool.name for tool in (await client.list_tools()).tools]

    # With a fixed version, the client would not ask for the server's capabilities.
    mode = mode if mode == "legacy" else "auto"
    refusal = None
    await approve("--rate", f"{rate}/h")
    async with Client(target(route), mode=mode, message_handler=on_message) as client:
        await client.list_prompts()
        for _ in range(rate):
            await client.call_tool("delete", {})
        try:
            await client.call_tool("delete", {})
        except MCPError as error:
            refusal = error.error.data["homing"]["code"]
        first = await tools_under("search")
    async with Client(target(route), mode=mode, message_handler=on_message) as client:
        offered = client.server_capabilities
        assert offered.tools.list_changed and offered.resources is None and offered.prompts is None
        assert not (await client.list_resources()).resources
        assert not (await client.list_resource_templates()).resource_templates
        return [first, await tools_under("delete"), refusal]


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(*sys.argv[2:])
    elif sys.argv[1] == "follow":
        # Another rate is a new allowance.
        for rate, (mode, route) in enumerate(json.loads(sys.argv[2]), 1):
            print(json.dumps(asyncio.run(follow(mode, route, rate))))
    else:
        for mode, route in json.loads(sys.argv[2]):
            print(json.dumps(asyncio.run(use(mode, route))))
