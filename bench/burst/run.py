#!/usr/bin/env python3
"""Measures what a burst of connections costs two daemons on loopback, and what they keep of it.

Usage: bench/burst/run.py target/release/homing
"""

import asyncio
import collections
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

from harness import LOOPBACK, Daemon

ROUNDS = 3
CONNECTIONS, SECONDS = 2_000, 5
STREAMS, FILE_BYTES, SETTLE_SECONDS = 900, 200_000, 60


@dataclass
class Route:
    """A local port that leads to the server's files, and the caller's processes behind it."""

    name: str
    address: str
    prefix: str
    pids: list[int]


def cpu_seconds(pids: list[int]) -> float:
    stats = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


def memory_mb(agent: Daemon) -> float:
    status = Path(f"/proc/{agent.process.pid}/status").read_text()
    return round(int(status.partition("RssAnon:")[2].split()[0]) / 1_024, 1)


async def burst(route: Route, file: str, count: int, seconds: float) -> dict[str, int]:
    """Opens connections at an even pace, closes all after the last answer, and counts results."""
    host, _, port = route.address.rpartition(":")
    request = f"GET {route.prefix}/{file} HTTP/1.1\r\nHost: {route.address}\r\n\r\n".encode()
    writers: list[asyncio.StreamWriter] = []

    async def call(delay: float) -> str:
        await asyncio.sleep(delay)
        try:
            reader, writer = await asyncio.open_connection(host, port)
            writers.append(writer)
            writer.write(request)
            return (await asyncio.wait_for(reader.readline(), 30)).decode().strip()
        except OSError as error:
            return repr(error)

    results = await asyncio.gather(*(call(seconds * n / count) for n in range(count)))
    for writer in writers:
        writer.close()
    return dict(collections.Counter(results))


async def measure_cpu(route: Route, caller: Daemon) -> float:
    """Returns the caller's CPU time per connection in microseconds, closing included."""
    before, slowest = cpu_seconds(route.pids), 0.0
    running = asyncio.create_task(burst(route, "small", CONNECTIONS, SECONDS))
    while not (await asyncio.wait([running], timeout=0.5))[0]:
        began = time.monotonic()
        await asyncio.to_thread(caller.json, "status")
        slowest = max(slowest, time.monotonic() - began)
    await asyncio.sleep(2)
    cost = (cpu_seconds(route.pids) - before) / CONNECTIONS * 1e6
    print(f"{route.name}: {running.result()}, {cost:.0f} µs each, status within {slowest:.2f} s")
    return cost


async def measure(caller: Daemon, server: Daemon, gateway: Route, forward: Route) -> None:
    print("memory at the start, in MB:", memory_mb(caller), memory_mb(server))
    for route in forward, gateway:
        print(f"{route.name}: {await burst(route, 'large', STREAMS, 0)}")
        print("  right after:", memory_mb(caller), memory_mb(server))
        await asyncio.sleep(SETTLE_SECONDS)
        print("  a minute later:", memory_mb(caller), memory_mb(server))
    ratios = [
        await measure_cpu(gateway, caller) / await measure_cpu(forward, caller)
        for _ in range(ROUNDS)
    ]
    print(f"CPU of the gateway over that of forward: {statistics.median(ratios):.2f}")


def connect(caller: Daemon, server: Daemon, site: Path) -> None:
    """Starts both agents, and has the server offer two files to the caller."""
    for agent in caller, server:
        agent.env |= LOOPBACK
    ticket = server.start("--hostname=server")["ticket"]
    caller.start("--hostname=caller", "--peer", ticket)
    caller.befriend(server)
    site.mkdir()
    (site / "small").write_text("hello")
    (site / "large").write_bytes(bytes(FILE_BYTES))
    server.json("expose", str(site), "--name=web")
    caller.json("ping", "server", "-c1")


def main(binary: str, folder: Path) -> None:
    with Daemon(binary, folder / "caller") as caller, Daemon(binary, folder / "server") as server:
        connect(caller, server, folder / "site")
        address = caller.json("info")["gateway"]["listen"]
        gateway = Route("gateway", address, "/@server/web", [caller.process.pid])
        process = caller.spawn("forward", "0", "server:web", "-o", "name", stdout=subprocess.PIPE)
        assert process.stdout
        address = process.stdout.readline().decode().strip()
        forward = Route("forward", address, "", [caller.process.pid, process.pid])
        asyncio.run(measure(caller, server, gateway, forward))


if __name__ == "__main__":
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with tempfile.TemporaryDirectory() as directory:
        main(sys.argv[1], Path(directory))
