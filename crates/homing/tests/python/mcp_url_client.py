"""Uses `mcp_server.py` over Streamable HTTP: `mcp_url_client.py URL AGENT-URL`.

Prints one JSON line for each way of connecting. The last one goes through Homing's SDK."""

import asyncio
import json
import sys

import homing
import homing.mcp
from mcp import Client
from mcp.client.streamable_http import streamable_http_client


async def use(client: Client) -> None:
    seen: list[str | None] = []

    async def progress(_done: float, _total: float | None, message: str | None) -> None:
        seen.append(message)

    async with client:
        await client.list_tools()
        sums = await asyncio.gather(*(client.call_tool("add", {"a": a, "b": 10}) for a in range(3)))
        await client.call_tool("steps", {"count": 2}, progress_callback=progress)
        print(json.dumps([client.protocol_version, [s.structured_content["result"] for s in sums], seen]))


async def main(url: str, agent_url: str) -> None:
    # Automatic negotiation comes last, because it falls back if the server is slow to start.
    await use(Client(url, mode="2026-07-28"))
    await use(Client(url, mode="legacy"))
    async with homing.connect() as me, homing.mcp.http_client(me) as http:
        await use(Client(streamable_http_client(agent_url, http_client=http)))


asyncio.run(main(*sys.argv[1:]))
