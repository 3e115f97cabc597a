"""The MCP tools of peers."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from .. import models
from .._api import post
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
