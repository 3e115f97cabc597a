#!/usr/bin/env python3
"""Measures what a burst of connections costs two daemons on loopback, and what they keep of it.

Usage: bench/burst/run.py target/release/homing
"""

import asyncio
import collections
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

ROUNDS = 3
CONNECTIONS, SECONDS = 2_000, 5
STREAMS, FILE_BYTES, SETTLE_SECONDS = 900, 200_000, 60


@dataclass
class Agent:
    binary: str
    home: Path

    def command(self, *args: str) -> list[str]:
        return [self.binary, "--home", str(self.home), *args]

    def run(self, *args: str) -> str:
        return subprocess.run(
            self.command(*args), capture_output=True, text=True, check=True
        ).stdout

    @property
    def pid(self) -> int:
        return int((self.home / "daemon.pid").read_text())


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


def memory_mb(agent: Agent) -> float:
    status = Path(f"/proc/{agent.pid}/status").read_text()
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


async def measure_cpu(route: Route, caller: Agent) -> float:
    """Returns the caller's CPU time per connection in microseconds, closing included."""
    before, slowest = cpu_seconds(route.pids), 0.0
    running = asyncio.create_task(burst(route, "small", CONNECTIONS, SECONDS))
    while not (await asyncio.wait([running], timeout=0.5))[0]:
        began = time.monotonic()
        await asyncio.to_thread(caller.run, "status")
        slowest = max(slowest, time.monotonic() - began)
    await asyncio.sleep(2)
    cost = (cpu_seconds(route.pids) - before) / CONNECTIONS * 1e6
    print(f"{route.name}: {running.result()}, {cost:.0f} µs each, status within {slowest:.2f} s")
    return cost


async def measure(caller: Agent, server: Agent, gateway: Route, forward: Route) -> None:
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


def connect(caller: Agent, server: Agent, site: Path) -> None:
    """Starts both agents, and has the server offer two files to the caller."""
    flags = "--listen=127.0.0.1:0", "--set=gateway.listen=127.0.0.1:0"
    server.run("up", "--hostname=server", *flags)
    caller.run("up", "--hostname=caller", *flags, "--peer", server.run("info", "--ticket").strip())
    caller.run("handshake", "server")
    while not server.run("pending", "-o", "name"):
        time.sleep(0.1)
    server.run("approve", "caller")
    caller.run("wait", "trusted", "server")
    site.mkdir()
    (site / "small").write_text("hello")
    (site / "large").write_bytes(bytes(FILE_BYTES))
    server.run("expose", str(site), "--name=web")
    caller.run("ping", "server", "-c1")


def main(binary: str, folder: Path) -> None:
    caller, server = Agent(binary, folder / "caller"), Agent(binary, folder / "server")
    try:
        connect(caller, server, folder / "site")
        address = json.loads(caller.run("info", "--json"))["gateway"]["listen"]
        gateway = Route("gateway", address, "/@server/web", [caller.pid])
        command = caller.command("forward", "0", "server:web", "-o", "name")
        with subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True
        ) as process:
            try:
                assert process.stdout
                address = process.stdout.readline().strip()
                forward = Route("forward", address, "", [caller.pid, process.pid])
                asyncio.run(measure(caller, server, gateway, forward))
            finally:
                process.terminate()
    finally:
        caller.run("down")
        server.run("down")


if __name__ == "__main__":
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with tempfile.TemporaryDirectory() as directory:
        main(os.path.abspath(sys.argv[1]), Path(directory))
