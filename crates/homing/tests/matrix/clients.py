"""Makes the calls of the Python programs.

Each line of input orders one call in a cell, and a line of output gives its result or its error.
A cell keeps one client for the whole test, and nothing here reconnects or repeats a call.
"""

import asyncio
import json
import sys
import traceback
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Any

import client_a2a
import client_grpc
import client_mcp

Call = Callable[[str, str], Awaitable[str]]
Order = dict[str, Any]

PROGRAMS: dict[str, Callable[[Any], AbstractAsyncContextManager[Call]]] = {
    "python-2025": partial(client_mcp.official, "legacy", "2025-11-25"),
    "python-2026": partial(client_mcp.official, "auto", "2026-07-28"),
    "fastmcp": client_mcp.fast,
    "a2a-jsonrpc": partial(client_a2a.connect, "JSONRPC", "rpc"),
    "a2a-rest": partial(client_a2a.connect, "HTTP+JSON", "rest"),
    "grpc": client_grpc.connect,
}


async def keep_open(order: Order, client: asyncio.Future[Call]) -> None:
    """Gives the client a task of its own, because an SDK cancels that task when it fails."""
    try:
        async with PROGRAMS[order["program"]](order["address"]) as call:
            client.set_result(call)
            await asyncio.Event().wait()
    except Exception as error:  # noqa: BLE001
        print(order["cell"], traceback.format_exc(), file=sys.stderr)
        if not client.done():
            client.set_exception(error)


async def carry_out(order: Order, client: asyncio.Future[Call]) -> None:
    try:
        call = await client
        result = await call(order["kind"], order["call"])
    except Exception as error:  # noqa: BLE001
        result = repr(error)
    print(json.dumps({"call": order["call"], "result": result}), flush=True)


async def main() -> None:
    clients: dict[str, asyncio.Future[Call]] = {}
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        order = json.loads(line)
        cell = order["cell"]
        if cell not in clients:
            clients[cell] = asyncio.Future()
            tasks.append(asyncio.create_task(keep_open(order, clients[cell])))
        tasks.append(asyncio.create_task(carry_out(order, clients[cell])))


asyncio.run(main())
