"""An MCP server at a permanent address. Move its home directory, and clients follow."""

import asyncio

import homing
import homing.mcp
from mcp.server.mcpserver import MCPServer

server = MCPServer("calculator", log_level="WARNING")


@server.tool()
def add(a: int, b: int) -> int:
    """Adds two numbers."""
    return a + b


@server.tool()
async def where() -> str:
    """Returns the directory that this agent runs from."""
    async with homing.connect() as me:
        return (await me.info()).home


async def main() -> None:
    async with homing.connect() as me:
        # Without sessions, a client has nothing to lose when the server moves.
        service = await homing.mcp.serve(me, server, stateless_http=True, json_response=True)
        print(f"serving agent://{me.name}/mcp", flush=True)
        await service.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
