"""Serves the official SDK's servers for `entry.py`, and prints their URLs by name."""

import asyncio
import json
import socket

import uvicorn
from mcp.server.mcpserver import Context, MCPServer


async def work(text: str, ctx: Context) -> str:
    await ctx.report_progress(1, 2, "halfway")
    # The TypeScript clients drop progress that arrives together with its result.
    await asyncio.sleep(0.2)
    return text


async def main() -> None:
    urls = {}
    serving = []
    for name in ["large", "legacy", "render", *(f"web{number}" for number in range(14))]:
        server = MCPServer(name, log_level="WARNING")
        for tool in [f"row_{number}" for number in range(500)] if name == "large" else [name]:
            server.add_tool(work, tool, description=f"Works on {tool}. " + "It returns text. " * 9)
        app = server.sse_app() if name == "legacy" else server.streamable_http_app()
        listener = socket.create_server(("127.0.0.1", 0))
        path = "sse" if name == "legacy" else "mcp"
        urls[name] = f"http://127.0.0.1:{listener.getsockname()[1]}/{path}"
        serving.append(uvicorn.Server(uvicorn.Config(app, log_level="warning")).serve([listener]))
    print(json.dumps(urls), flush=True)
    await asyncio.gather(*serving)


asyncio.run(main())
