"""An MCP server built on the official SDK. Without arguments it uses stdio.

`mcp_server.py http PORT-FILE [stateless|sse]` listens on a free loopback port and writes the port to the file."""

import asyncio
import os
import socket
import sys
from typing import Annotated

import uvicorn
from mcp.server.mcpserver import Context, MCPServer
from pydantic import Field

server = MCPServer("porter")


@server.tool()
def add(a: Annotated[int, Field(json_schema_extra={"x-mcp-header": "A"})], b: int) -> int:
    """The sum of two numbers."""
    return a + b


@server.tool()
def who() -> str:
    """Returns the server's process ID and the caller's node ID."""
    return f"{os.getpid()} {os.environ.get('HOMING_PEER_NODE_ID', '')}"


@server.tool()
async def steps(count: int, ctx: Context) -> str:
    """Reports progress for each step."""
    for step in range(count):
        await ctx.report_progress(step + 1, count, f"step {step + 1}")
    return "done"


@server.tool()
async def sleep() -> str:
    """Does not answer in time."""
    await asyncio.sleep(600)
    return "awake"


@server.tool()
def leave() -> str:
    """Ends the process without an answer."""
    os._exit(1)


def serve_http(port_file: str, kind: list[str]) -> None:
    listener = socket.create_server(("127.0.0.1", int(os.environ.get("PORT", "0"))))
    with open(port_file + ".tmp", "w") as file:
        file.write(str(listener.getsockname()[1]))
    os.rename(port_file + ".tmp", port_file)
    app = server.sse_app() if kind == ["sse"] else server.streamable_http_app(stateless_http=kind == ["stateless"])
    uvicorn.Server(uvicorn.Config(app, log_level="warning")).run(sockets=[listener])


if __name__ == "__main__":
    if sys.argv[1:2] == ["http"]:
        serve_http(sys.argv[2], sys.argv[3:])
    else:
        print("starting", file=sys.stderr)
        server.run()
