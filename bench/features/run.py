"""Times each feature through each interface, beside a baseline: `cargo xtask bench features`.

Two daemons of $HOMING_BIN run on loopback, and `redis-server` must be installed. A cell is the wait
for one operation in ms, as the median of the rounds, in which the interfaces take turns. The
drivers in Go and TypeScript read lines of `FEATURE BYTES COUNT`, and answer with the seconds that
those took.
"""

import http.client
import os
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from statistics import median

import homing.sync
from homing.testing import Agent, Mesh

import messages
from clients import Api, Mcp, Redis, post

HERE = Path(__file__).parent
ROUNDS = 3
SIZES = {
    "message": (100, 30_000),
    "event": (100, 30_000),
    "http": (100, 1_000_000),
    "a2a": (100, 1_000_000),
    "tool": (100, 1_000_000),
    "save": (100, 16_000_000),
    "find": (0,),
}
COUNT, LARGE_COUNT, LARGE_BYTES = 20, 3, 1_000_000
"""The operations of one sample. Few are enough for a large input."""
ARGUMENT_BYTES_MAX = 100_000
"""What fits into one argument of a command."""

type Operations = Mapping[str, Callable[[str], object]]
type Interface = Callable[[str, int, int], float | None]


def question(text: str) -> object:
    """Returns A2A's request to send a message."""
    message = {"messageId": "1", "role": "ROLE_USER", "parts": [{"text": text}]}
    return {"jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": {"message": message}}


def timed(operations: Operations, bytes_max: float = float("inf")) -> Interface:
    """Makes an interface of operations that run in this process."""

    def measure(feature: str, size: int, count: int) -> float | None:
        if feature not in operations or (size > bytes_max and feature != "save"):
            return None
        text, began = "x" * size, time.perf_counter()
        for _ in range(count):
            operations[feature](text)
        return time.perf_counter() - began

    return measure


class Bench:
    """The agents, the servers, and a way to use them through each interface."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self.planner, self.worker = stack.enter_context(Mesh(names=["planner", "worker"]))
        self.program = self.planner.env["HOMING_BIN"]
        self.file = self.planner.home.parent / "state"
        self.mcp_server = [sys.executable, str(HERE / "servers.py"), "mcp"]

        web = self.spawn([sys.executable, str(HERE / "servers.py"), "web"])
        assert web.stdout
        self.port = int(web.stdout.readline())
        self.worker.run("expose", str(self.port), "--name", "web")
        self.worker.run("a2a", "expose", f"http://127.0.0.1:{self.port}")
        self.worker.run("mcp", "expose", "--", *self.mcp_server)
        self.worker.run("api", "POST", "/v1/topics/keep", "-d", '{"topic":"news","keep":true}')
        self.planner.run("wait", "direct", "worker", "--timeout", "30s")

        folder = self.planner.home.parent
        syncs = ["--appendonly", "yes", "--appendfsync", "always", "--dir", str(folder)]
        place = ["--port", "0", "--unixsocket", str(folder / "redis.sock"), "--logfile", os.devnull]
        self.redis_pid = self.spawn(["redis-server", *place, *syncs]).pid
        time.sleep(1)
        self.redis = Redis(folder / "redis.sock")

    def spawn(self, command: Sequence[str]) -> subprocess.Popen[str]:
        """Starts a program as the planner, until the benchmark ends."""
        pipe = subprocess.PIPE
        child = subprocess.Popen(command, env=self.planner.env, stdin=pipe, stdout=pipe, text=True)
        self._stack.callback(child.kill)
        return child

    def mcp(self, *command: str) -> Mcp:
        """Opens an MCP session, until the benchmark ends."""
        session = Mcp(command, self.planner.env)
        self._stack.callback(session.process.kill)
        return session

    def state(self, text: str) -> str:
        """Writes a file that no earlier version equals, and returns its path."""
        self.file.write_text(f"{time.time_ns()}{text}")
        return str(self.file)

    def baseline(self) -> Interface:
        """Does without Homing: Redis, the servers themselves, and a file that is synced."""
        web, server = http.client.HTTPConnection("127.0.0.1", self.port), self.mcp(*self.mcp_server)

        def save(text: str) -> None:
            with self.file.with_suffix(".copy").open("wb") as copy:
                copy.write(Path(self.state(text)).read_bytes())
                copy.flush()
                os.fsync(copy.fileno())

        return timed({
            "message": lambda text: self.redis("XADD", "inbox", "*", "text", text),
            "event": lambda text: self.redis("XADD", "news", "*", "text", text),
            "http": lambda text: post(web, "/", text),
            "a2a": lambda text: post(web, "/a2a", question(text)),
            "tool": lambda text: server.call("count", text=text),
            "save": save,
        })  # fmt: skip

    def command_line(self) -> Interface:
        """Starts a command for each operation."""
        run = self.planner.run
        operations: Operations = {
            "message": lambda text: run("send", "worker", text),
            "event": lambda text: run("topic", "pub", "news", text),
            "a2a": lambda text: run("a2a", "call", "worker", text),
            "tool": lambda text: run("mcp", "call", "worker", "count", f'{{"text":"{text}"}}'),
            "save": lambda text: run("publish", "model", "--file", self.state(text)),
            "find": lambda _: run("find", "letters"),
        }
        return timed(operations, ARGUMENT_BYTES_MAX)

    def api(self) -> Interface:
        """Uses the local API, and the gateway for HTTP."""
        api = Api(self.planner.home)
        gateway = http.client.HTTPConnection(self.planner.run("info")["gateway"]["listen"])
        tool = {"server": "worker", "tool": "count"}
        operations: Operations = {
            "message": lambda text: post(api, "/v1/messages", {"peer": "worker", "text": text}),
            "event": lambda text: post(api, "/v1/topics/publish", {"topic": "news", "text": text}),
            "http": lambda text: post(gateway, "/@worker/web/", text),
            "a2a": lambda text: post(gateway, "/@worker/a2a/a2a", question(text)),
            "tool": lambda text: post(api, "/v1/tools/call", {**tool, "arguments": {"text": text}}),
            "save": lambda text: post(
                api, "/v1/content/publish", {"name": "model", "path": self.state(text)}
            ),
            "find": lambda _: post(api, "/v1/find", {"query": "letters"}),
        }

        def measure(feature: str, size: int, count: int) -> float | None:
            # The daemon has closed them if they were idle for long.
            api.close()
            gateway.close()
            return timed(operations)(feature, size, count)

        return measure

    def python(self) -> Interface:
        """Uses the blocking client of the Python SDK."""
        me = self._stack.enter_context(homing.sync.connect(self.planner.home))
        web = self._stack.enter_context(me.httpx())
        return timed({
            "message": lambda text: me.send("worker", text),
            "event": lambda text: me.publish("news", text),
            "http": lambda text: web.post(
                "http://web.worker.agent.internal/", json=text
            ).raise_for_status(),
            "a2a": lambda text: web.post(
                "http://a2a.worker.agent.internal/a2a", json=question(text)
            ).raise_for_status(),
            "tool": lambda text: me.call_tool("worker", "count", {"text": text}),
            "save": lambda text: me.publish_content("model", self.state(text)),
            "find": lambda _: me.find("letters"),
        })  # fmt: skip

    def driver(self, *command: str) -> Interface:
        """Uses an SDK in another process."""
        child = self.spawn([*command, str(self.file)])

        def measure(feature: str, size: int, count: int) -> float:
            assert child.stdin and child.stdout
            print(feature, size, count, file=child.stdin, flush=True)
            return float(child.stdout.readline())

        return measure

    def entry(self) -> Interface:
        """Uses the one MCP server that offers all peers' tools."""
        entry = self.mcp(self.program, "mcp", "connect")
        tool = {"server": "worker", "tool": "count"}
        return timed({
            "message": lambda text: entry.call("send_message", to="worker", text=text),
            "a2a": lambda text: entry.call("ask_agent", peer="worker", text=text),
            "tool": lambda text: entry.call("call_tool", **tool, arguments={"text": text}),
            "find": lambda _: entry.call("find_tools", query="count"),
        })  # fmt: skip

    def bridge(self) -> Interface:
        """Uses `mcp connect PEER`."""
        bridge = self.mcp(self.program, "mcp", "connect", "worker")
        return timed({"tool": lambda text: bridge.call("count", text=text)})


def empty_inbox(sender: Agent, receiver: Agent) -> None:
    """Takes the messages and events that a sample has sent. They share one queue."""
    sender.run("topic", "pub", "news", "end")
    follower, unread = Api(receiver.home), []
    for event in follower.events("/v1/topics/events?topic=news"):
        if "text" in event:
            unread.append(event)
        if event.get("text") == "end":
            break
    follower.close()
    messages.acknowledge(Api(receiver.home), unread)
    receiver.run("recv")


def main() -> None:
    """Prints the tables."""
    with ExitStack() as stack:
        bench = Bench(stack)
        go = str(bench.file.with_name("driver"))
        subprocess.run(["go", "build", "-o", go], cwd=HERE, check=True)
        interfaces = {
            "baseline": bench.baseline(),
            "command": bench.command_line(),
            "API": bench.api(),
            "Python": bench.python(),
            "Go": bench.driver(go),
            "TypeScript": bench.driver("node", str(HERE / "driver.ts")),
            "MCP entry": bench.entry(),
            "connect": bench.bridge(),
        }

        print(f"{'ms':20}" + "".join(f"{name:>11}" for name in interfaces))
        for feature, size in [(name, size) for name in SIZES for size in SIZES[name]]:
            count = LARGE_COUNT if size >= LARGE_BYTES else COUNT
            samples: dict[str, list[float]] = {name: [] for name in interfaces}
            for _ in range(ROUNDS):
                for name, measure in interfaces.items():
                    if (seconds := measure(feature, size, count)) is not None:
                        samples[name].append(seconds / count * 1e3)
                    if feature in ("message", "event"):
                        empty_inbox(bench.planner, bench.worker)
            cells = [f"{median(row):11.2f}" if row else f"{'':11}" for row in samples.values()]
            print(f"{feature:8}{size:10,} B" + "".join(cells), flush=True)

        messages.report(bench.planner, bench.worker, bench.redis, bench.redis_pid)


if __name__ == "__main__":
    main()
