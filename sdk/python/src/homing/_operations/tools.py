"""The MCP tools of peers."""

import asyncio
from collections.abc import Callable, Mapping
from typing import Any

from .. import models
from .._api import post
from .._feed import Sink, Subscription, follow
from .base import Operations, milliseconds


class ToolOperations(Operations):
    async def tools(
        self,
        query: str = "",
        *,
        server: str | None = None,
        fleet: str | None = None,
        limit: int | None = None,
        definitions: bool = False,
        refresh: bool = False,
        assume_mcp: bool = False,
        timeout: float | None = None,
    ) -> models.ToolList:
        """Lists or searches the tools that this agent may call; `definitions` adds their schemas.

        A server that has not answered has an `error` in the result.
        """
        request = post(
            "/v1/tools",
            query=query,
            server=server,
            fleet=fleet,
            limit=limit,
            definitions=definitions,
            refresh=refresh,
            assume_mcp=assume_mcp,
            timeout_ms=milliseconds(timeout),
        )
        return await self._call(models.ToolList, request)

    async def call_tool(
        self,
        server: str,
        tool: str,
        arguments: Mapping[str, object] | None = None,
        *,
        meta: Mapping[str, object] | None = None,
        assume_mcp: bool = False,
        progress: Callable[[models.ToolProgress], object] | None = None,
    ) -> models.ToolResult:
        """Calls a tool at `PEER[/SERVICE]` or a tag. One that fails sets `isError` in `result`."""
        request = post(
            "/v1/tools/call",
            server=server,
            tool=tool,
            arguments=dict(arguments or {}),
            meta=dict(meta or {}),
            assume_mcp=assume_mcp,
        )
        done = await self._report_progress(request, models.ToolProgress.from_json, progress)
        return models.ToolResult.from_json(done)

    def open_tool_client(
        self, capabilities: Mapping[str, object] | None = None
    ) -> Subscription[models.ToolMessage]:
        """Opens an MCP client, whose sessions last as long as the subscription.

        The first item only gives its ID. So does the first after a restart, which ends them.
        """
        request = post("/v1/tools/client", capabilities=dict(capabilities or {}))

        async def start(put: Sink[models.ToolMessage]) -> asyncio.Task[None]:
            async def on_event(name: str, data: Any) -> None:
                if name == "message":
                    await put(models.ToolMessage.from_json(data))

            return await follow(self._api, self._tasks, request, on_event)

        return Subscription(start)

    async def send_tool_request(
        self,
        client: str,
        server: str,
        method: str,
        params: Mapping[str, object],
        *,
        progress: Callable[[models.ToolMessage], object] | None = None,
    ) -> models.ToolResponse:
        """Sends any MCP request; `progress` receives the server's notifications and questions."""
        request = post(
            "/v1/tools/request", client=client, server=server, method=method, params=dict(params)
        )
        done = await self._report_progress(request, models.ToolMessage.from_json, progress)
        return models.ToolResponse.from_json(done)

    async def answer_tool_question(self, client: str, message: Mapping[str, object]) -> models.Done:
        """Answers a server's question with a JSON-RPC response."""
        request = post("/v1/tools/answer", client=client, message=dict(message))
        return await self._call(models.Done, request)
