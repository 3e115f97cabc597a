"""The official client on one entry: `entry_client.py 2025|2026 URL|COMMAND…`.

It prints the entry's tools, and then the result of each call that it reads, with the time taken.
"""

import asyncio
import json
import sys
import time

from mcp import Client, StdioServerParameters


def report(began: float, **facts: object) -> None:
    print(json.dumps({"ms": (time.monotonic() - began) * 1000, **facts}), flush=True)


async def main(year: str, first: str, *args: str) -> None:
    reports: list[str | None] = []

    async def on_progress(progress: float, total: float | None, message: str | None) -> None:
        reports.append(message)

    server = StdioServerParameters(command=first, args=list(args)) if args else first
    began = time.monotonic()
    async with Client(server, mode="legacy" if year == "2025" else "auto") as client:
        assert client.protocol_version.startswith(year)
        report(began, tools=[tool.name for tool in (await client.list_tools()).tools])
        while line := await asyncio.to_thread(sys.stdin.readline):
            reports.clear()
            began = time.monotonic()
            result = await client.call_tool(**json.loads(line), progress_callback=on_progress)
            report(began, progress=reports, **result.model_dump(mode="json", by_alias=True))


asyncio.run(main(*sys.argv[1:]))
