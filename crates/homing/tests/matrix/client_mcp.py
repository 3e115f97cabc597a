"""Calls tools with the official Python SDK and with FastMCP."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import fastmcp
import mcp
from fastmcp.client.transports import StdioTransport, StreamableHttpTransport
from fastmcp_tasks import call_tool_task
from mcp.shared.dispatcher import ProgressFnT
from mcp_types import ContentBlock, ElicitRequestParams, ElicitResult, TextContent

from marks import record_begun, released

Call = Callable[[str, str], Awaitable[str]]


def text(content: Sequence[ContentBlock]) -> str:
    return "".join(block.text for block in content if isinstance(block, TextContent))


def on_progress(call: str) -> ProgressFnT:
    async def record(progress: float, total: float | None, message: str | None) -> None:
        record_begun(call)

    return record


async def answer(call: str, *_details: object) -> dict[str, str]:
    record_begun(call)
    await released(call)
    return {"value": call}


async def accept(context: object, params: ElicitRequestParams) -> ElicitResult:
    return ElicitResult(action="accept", content={**await answer(params.message)})


@asynccontextmanager
async def official(mode: str, version: str, address: str | list[str]) -> AsyncIterator[Call]:
    server = (
        address
        if isinstance(address, str)
        else mcp.StdioServerParameters(command=address[0], args=address[1:])
    )
    async with mcp.Client(server, mode=mode, elicitation_callback=accept) as client:
        assert client.protocol_version == version, client.protocol_version
        await client.list_tools()

        async def call_tool(kind: str, call: str) -> str:
            result = await client.call_tool(kind, {"call": call}, None, on_progress(call))
            return text(result.content)

        yield call_tool


@asynccontextmanager
async def fast(address: str | list[str]) -> AsyncIterator[Call]:
    transport = (
        StreamableHttpTransport(address)
        if isinstance(address, str)
        else StdioTransport(address[0], address[1:])
    )
    async with fastmcp.Client(transport, elicitation_handler=answer) as client:
        await client.list_tools()

        async def call_tool(kind: str, call: str) -> str:
            arguments = {"call": call}
            if kind == "task":
                task = await call_tool_task(client, kind, arguments)
                record_begun(call)
                result = await task.result()
            else:
                result = await client.call_tool(kind, arguments, progress_handler=on_progress(call))
            return text(result.content)

        yield call_tool
