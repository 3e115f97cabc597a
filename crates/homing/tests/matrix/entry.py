"""Uses 30 servers through the one entry of `homing mcp install`, with the official clients.

`entry.py [FOLDER]` keeps the homes and logs in that empty folder, and prints what it has measured.
"""

import asyncio
import json
import os
import shutil
import statistics
import sys
import tempfile
from itertools import product
from pathlib import Path
from typing import Any

from fleet import Agent, Caller
from processes import HERE, WAIT_LIMIT_SECONDS, attempts, kill_all, script, start

READY_MS_MAX = 2_000
COLD_MS_MAX = 4_000
WARM_MS_MAX = 100
TOOLS = ["find_tools", "call_tool", "send_message", "read_messages", "ask_agent"]
POLICY = """default = "deny"
[[rule]]
from = "tag:staff"
to = "*"
services = ["*"]
[[rule]]
from = "tag:guest"
to = "*"
services = ["large"]
tools = ["row_7"]
"""


class Assistant:
    """A client that stays connected to the entry."""

    def __init__(self, language: str, year: str, transport: str) -> None:
        self.name = f"{language}-{year}-{transport}"
        self.program = [*script(f"entry_client.{language}"), year]
        self.is_stdio = transport == "stdio"

    async def connect(self, agent: Agent) -> float:
        installed = await agent.until_ok("mcp", "install")
        entry = installed["entry"]
        address = [entry["command"], *entry["args"]] if self.is_stdio else [installed["url"]]
        self.process = await start(self.name, self.program + address)
        ready = await self.read()
        assert ready["tools"][:6] == [*TOOLS, "call_read_only_tool"], ready
        return float(ready["ms"])

    async def read(self) -> Any:
        assert self.process.stdout
        line = await asyncio.wait_for(self.process.stdout.readline(), WAIT_LIMIT_SECONDS)
        assert line, f"the client has exited; see {self.name}.log"
        return json.loads(line)

    async def use(self, name: str, /, **arguments: object) -> Any:
        assert self.process.stdin
        self.process.stdin.write(f"{json.dumps({'name': name, 'arguments': arguments})}\n".encode())
        return await self.read()

    async def ok(self, name: str, /, **arguments: object) -> Any:
        result = await self.use(name, **arguments)
        assert not result.get("isError"), (self.name, result)
        return result["structuredContent"]

    async def until_found(self, query: str, servers: list[str]) -> None:
        async for _ in attempts(f"{self.name} finds {query} at {servers}"):
            found = await self.ok("find_tools", query=query)
            if [tool["server"] for tool in found["tools"]] == servers:
                return


def plain(generation: str, tool: str) -> list[str]:
    return ["--", sys.executable, "-IS", str(HERE / "plain_server.py"), generation, tool]


async def join(admin: Caller, name: str, tag: str, home: str | None = None) -> Agent:
    token = (await admin.run("fleet", "invite", "lab", "--tag", tag)).strip()
    agent = Agent(home or name)
    await agent.start("--hostname", name, "--join", token)
    await agent.until_ok("wait", "online")
    return agent


async def start_servers(admin: Caller) -> Agent:
    """Starts 29 servers, and returns the host of the 30th, which is to die."""
    servers = await start("servers", script("entry_servers.py"))
    assert servers.stdout
    urls = json.loads(await servers.stdout.readline())
    for number in range(3):
        replica = await join(admin, f"render-{number}", "render")
        await replica.run("mcp", "expose", "--interchangeable", "--url", urls["render"])
    del urls["render"]
    # It has more services than its record has room for.
    hub = await join(admin, "hub", "tools")
    await hub.run("expose", "--name", "not-mcp", "--", "touch", os.path.abspath("started"))
    for name, url in urls.items():
        await hub.run("mcp", "expose", "--name", name, "--url", url)
    for number in range(9):
        command = plain("stateless" if number % 2 else "sessions", f"plain{number}")
        await hub.run("mcp", "expose", "--name", f"plain{number}", *command)
    await hub.run("mcp", "expose", "--name", "silent", "--", "sed", "d")
    await start("a2a", [sys.executable, str(HERE / "../python/a2a_agent.py"), "port", "jsonrpc"])
    async for _ in attempts("the A2A agent listens"):
        if Path("port").exists() and (port := Path("port").read_text().strip()):
            await hub.until_ok("a2a", "expose", f"http://127.0.0.1:{port}")
            break
    dead = await join(admin, "dead", "tools")
    await dead.run("mcp", "expose", *plain("sessions", "lost"))
    async for _ in attempts("the relay has the last record"):
        if "dead" in json.dumps(await admin.until_ok("services", "mcp")):
            break
    return dead


async def measure(admin: Caller, assistant: Assistant) -> Agent:
    """Gives the client a new member, which has no cache and no links, and returns that."""
    agent = await join(admin, assistant.name, "staff", f"{assistant.name}-home")
    ready = await assistant.connect(agent)
    cold = await assistant.use("find_tools")
    found = cold["structuredContent"]
    in_time = len(found["servers"])
    assert in_time > 0, found
    # On a busy machine, some servers take longer to start than a search waits.
    async for _ in attempts("every working server has answered"):
        found = await assistant.ok("find_tools")
        if len(found["servers"]) == 26:
            break
    counts = {server["server"]: server["tool_count"] for server in found["servers"]}
    assert {it["server"] for it in found["unavailable"]} == {"dead.lab", "hub.lab/silent"}, found
    assert (len(counts), counts["hub.lab/large"], counts["tag:render.lab"]) == (26, 500, 1), counts
    times = []
    for number in range(20):
        warm = await assistant.use("find_tools", query=f"work on row {number}")
        assert warm["structuredContent"]["tools"][0]["name"] == f"row_{number}", warm
        times.append(warm["ms"])
    median = statistics.median(times)
    print(
        f"{assistant.name:14} ready {ready:4.0f} ms, cold {cold['ms']:.0f} ms "
        f"with {in_time} of 26 lists, "
        f"warm {median:.0f} ms (at most {max(times):.0f})"
    )
    assert ready < READY_MS_MAX
    assert cold["ms"] < COLD_MS_MAX
    assert median < WARM_MS_MAX
    return agent


async def use_all_tools(assistant: Assistant, other: Assistant) -> None:
    for server, tool in [
        ("tag:render.lab", "render"),
        ("hub/legacy", "legacy"),
        ("hub/web9", "web9"),
    ]:
        result = await assistant.use("call_tool", server=server, tool=tool, arguments={"text": "ü"})
        assert (result["structuredContent"], result["progress"]) == (
            {"result": "ü"},
            ["halfway"],
        ), result
        assert result["_meta"]["homing/origin"] == server
    for tool in ("plain0", "plain1"):
        facts = await assistant.ok("call_tool", server=f"hub/{tool}", tool=tool)
        assert facts["caller"] == assistant.name, facts
    assert (await assistant.use("call_tool", server="hub/not-mcp", tool="any"))["isError"]
    answer = await assistant.ok("ask_agent", peer="hub", text="--help")
    assert (answer["from"], answer["text"]) == ("hub", "you said --help\nand that is all"), answer
    inbox, sent = await asyncio.gather(
        other.ok("read_messages", wait_seconds=50),
        assistant.ok("send_message", to=other.name, text="hello"),
    )
    [message] = inbox["messages"]
    assert (sent["state"], message["from"]["name"]) == ("delivered", assistant.name)
    assert (await other.ok("read_messages"))["messages"] == [message]
    assert not (await other.ok("read_messages", acknowledge=[message["id"]]))["messages"]


async def see_fewer_tools(admin: Caller) -> None:
    guest = Assistant("py", "2026", "stdio")
    await guest.connect(await join(admin, "guest", "guest"))
    await guest.until_found("", ["hub.lab/large"])
    await guest.ok("call_tool", server="hub/large", tool="row_7", arguments={"text": ""})
    denied = await guest.use("call_tool", server="hub/large", tool="row_8")
    assert denied["structuredContent"]["code"] == "policy_denied", denied


async def join_move_and_remove(admin: Caller, assistants: list[Assistant]) -> None:
    Path("new-host").mkdir()
    for home, tool in [("old-host", "translate"), ("new-host", "interpret")]:
        late = await join(admin, "late", "tools", home)
        await late.run("mcp", "expose", *plain("sessions", tool))
        for assistant in assistants:
            await assistant.until_found(tool, ["late.lab"])
            if home == "new-host":
                lost = await assistant.use("call_tool", server="late.lab", tool=tool)
                assert "has not run" in lost["structuredContent"]["message"], lost
            await assistant.ok("call_tool", server="late.lab", tool=tool)
        if home == "old-host":
            late.daemon.kill()
            shutil.copy("old-host/identity.json", "new-host")
    await admin.run("fleet", "remove", "late", "--yes")
    for assistant in assistants:
        await assistant.until_found("translate interpret", [])
        assert (await assistant.use("call_tool", server="late.lab", tool="interpret"))["isError"]


async def run() -> None:
    admin = Caller("admin")
    await admin.create_fleet()
    Path("policy.toml").write_text(POLICY)
    await admin.run("fleet", "policy", "set", "policy.toml")
    (await start_servers(admin)).daemon.kill()
    kinds = product(("py", "js"), ("2025", "2026"), ("stdio", "url"))
    assistants = [Assistant(*kind) for kind in kinds]
    agents = [await measure(admin, assistant) for assistant in assistants]
    for at, assistant in enumerate(assistants):
        await use_all_tools(assistant, assistants[at - 1])
    await see_fewer_tools(admin)
    await join_move_and_remove(admin, assistants)
    agents[0].daemon.kill()
    assert (await assistants[0].use("find_tools"))["isError"]
    await agents[0].start()
    await assistants[0].until_found("render", ["tag:render.lab"])
    assert not Path("started").exists(), "a service that is not MCP was started"


async def main() -> None:
    try:
        await run()
    finally:
        await kill_all()


with tempfile.TemporaryDirectory(prefix="entry-") as scratch:
    os.chdir(sys.argv[1] if sys.argv[1:] else scratch)
    asyncio.run(main())
