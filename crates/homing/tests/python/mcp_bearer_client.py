"""Checks that a token opens only `add` of `mcp_server.py`: `mcp_bearer_client.py URL TOKEN`."""

import asyncio
import ssl
import sys

import httpx2
from mcp import Client, MCPError
from mcp.client.streamable_http import streamable_http_client


async def main(url: str, token: str) -> None:
    tls = ssl.create_default_context(cafile="/etc/ssl/certs/ca-certificates.crt")
    headers = {"Authorization": f"Bearer {token}"}
    for mode in ("legacy", "2026-07-28"):
        async with (
            httpx2.AsyncClient(headers=headers, verify=tls, timeout=None) as http,
            Client(streamable_http_client(url, http_client=http), mode=mode) as client,
        ):
            assert [tool.name for tool in (await client.list_tools()).tools] == ["add"]
            total = await client.call_tool("add", {"a": 1, "b": 2})
            assert total.structured_content == {"result": 3}
            try:
                refusal = str(await client.call_tool("steps", {"count": 1}))
            except MCPError as error:
                refusal = str(error.error)
            assert "policy_denied" in refusal, refusal


asyncio.run(main(*sys.argv[1:]))
