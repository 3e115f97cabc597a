"""A server and a client for the rules for tools, both built on the official SDK.

`mcp_rules.py serve LOG` uses stdio, and `mcp_rules.py serve LOG PORT-FILE KIND` listens on $PORT.
Each call of a tool is appended to LOG.
`mcp_rules.py use ROUTES` takes a JSON array of `[mode, URL or command]`, and prints a line for each."""

import asyncio
import json
import os
import socket
import sys
from pathlib import Path

import uvicorn
from mcp import Client, MCPError, StdioServerParameters
from mcp.server.mcpserver import MCPServer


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


async def use(mode: str, route: str | list[str]) -> list[object]:
    target = route
    if isinstance(route, list):
        target = StdioServerParameters(command=route[0], args=route[1:], env=dict(os.environ))
    async with Client(target, mode=mode) as client:
        names = [tool.name for tool in (await client.list_tools()).tools]
        refusal = None
        try:
            await client.call_tool("delete", {})
        except MCPError as error:
            refusal = error.error.data["homing"]["code"]
        found = await client.call_tool("search", {"text": "a secret"})
        return [names, refusal, found.content[0].text]


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(*sys.argv[2:])
    else:
        for mode, route in json.loads(sys.argv[2]):
            print(json.dumps(asyncio.run(use(mode, route))))
