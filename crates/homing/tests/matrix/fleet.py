"""A relay, a caller and replicas on loopback, each with a real daemon."""

import asyncio
import json
import os
import shlex
import sys
from asyncio.subprocess import Process
from typing import Any

from processes import BINARY, HERE, attempts, daemon_in, kill, output, script, start


class Agent:
    def __init__(self, home: str) -> None:
        self.home = home
        self.daemon = daemon_in(home)
        self.command = [BINARY, "--home", os.path.abspath(home)]

    async def run(self, *args: str) -> str:
        printed = await output([*self.command, *args], **self.daemon.env)
        assert printed is not None, f"{self.home}: homing {shlex.join(args)}; see commands.log"
        return printed

    async def until_ok(self, *args: str) -> Any:
        """Repeats a command until it succeeds, and returns its JSON."""
        async for _ in attempts(f"homing {shlex.join(args)} succeeds on {self.home}"):
            if printed := await output([*self.command, *args, "--json"], **self.daemon.env):
                return json.loads(printed)

    async def start(self, *flags: str) -> None:
        await asyncio.to_thread(self.daemon.start, *flags)


class Caller(Agent):
    async def create_fleet(self) -> None:
        url = daemon_in("relay").start_relay()
        await self.start("--hostname", "caller", "--relay", url)
        await self.until_ok("wait", "online")
        await self.run("fleet", "create", "lab")
        await self.run("fleet", "policy", "set", str(HERE / "policy.toml"))
        self.token = (await self.run("fleet", "invite", "lab", "--tag", "worker")).strip()
        self.gateway: str = (await self.until_ok("url", "tag:worker", "a2a"))["url"].split("/@")[0]

    async def until_ready(self, count: int) -> None:
        """Waits until exactly `count` replicas of each service take calls."""
        async for _ in attempts(f"{count} replicas are ready"):
            services = (await self.until_ok("services"))["services"]
            if {service["ready"] for service in services} == {count}:
                return

    async def until_reaches(self, replica: Replica) -> None:
        """Waits until a worker's name stands for this run of its daemon."""
        instance = (await replica.until_ok("info"))["instance"]
        async for _ in attempts(f"{replica.name} has moved"):
            if instance in json.dumps(await self.until_ok("resolve", f"{replica.name}.lab")):
                return


class Replica(Agent):
    """One run of a worker's daemon, with servers of its own."""

    def __init__(self, name: str, run: int, home: str | None = None) -> None:
        super().__init__(home or name)
        self.name = name
        self.server_name = f"{name}-servers-{run}"
        self.servers: list[Process] = []
        self.services: dict[str, str] = {}

    async def start_servers(self) -> None:
        for name in ("servers.py", "servers.js"):
            process = await start(self.server_name, script(name), SERVER_NAME=self.server_name)
            self.servers.append(process)
            assert process.stdout
            ports = await process.stdout.readline()
            assert ports, f"{name} did not start; see {self.server_name}.log"
            for server, port in json.loads(ports).items():
                self.services[server] = self.services[f"{server}-rule"] = target(server, port)

    async def join(self, token: str, *flags: str) -> None:
        exposed = [f"--expose={name}={target}" for name, target in self.services.items()]
        await self.start("--hostname", self.name, "--join", token, *exposed, *flags)

    async def stop(self) -> str:
        """Stops the daemon and then its servers, and returns what `down` printed."""
        printed = await self.run("down")
        await asyncio.to_thread(self.daemon.process.wait)
        for server in self.servers:
            await kill(server)
        return printed


def target(server: str, port: int) -> str:
    if server.endswith("-stdio"):
        return shlex.join(["--", sys.executable, "-IS", str(HERE / "stdio.py"), str(port)])
    return f"http://127.0.0.1:{port}" + ("/mcp" if server.endswith("-http") else "")
