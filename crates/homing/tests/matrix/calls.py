"""Orders calls from the client processes, and judges how each one ended."""

import asyncio
import json
import re
import time
from asyncio.subprocess import Process
from collections.abc import Iterable
from dataclasses import dataclass

from cells import Cell
from fleet import Caller
from marks import BEGUN, HOLDS, RUNS
from processes import WAIT_LIMIT_SECONDS, script, start

DENIAL = re.compile("policy_denied|PERMISSION_DENIED|not allowed|may not")


@dataclass
class Call:
    name: str
    cell: Cell
    kind: str
    when: str
    result: str | None = None

    def has_begun(self) -> bool:
        return (BEGUN / self.name).exists()

    def release(self) -> None:
        (HOLDS / self.name).unlink(missing_ok=True)

    def servers(self, suffix: str = "") -> list[str]:
        """Returns a server's name for each time that the call ran."""
        runs = RUNS / (self.name + suffix)
        return runs.read_text().split() if runs.exists() else []

    def fault(self) -> str | None:
        if self.kind == "secret":
            is_denied = not self.servers() and DENIAL.search(self.result or "")
            return None if is_denied else f"was not denied: {self.result}"
        if self.result != self.name:
            return " ".join((self.result or "no result").split())[:400]
        if len(self.servers()) != 1 or len(self.servers("-answer")) > 1:
            return f"ran on {self.servers()}, with answers on {self.servers('-answer')}"
        if self.kind != "plain" and not self.has_begun():
            return f"the client saw no {self.kind}"
        return None


class Calls:
    def __init__(self, caller: Caller) -> None:
        self.caller = caller
        self.all: dict[str, Call] = {}
        self.clients: dict[str, Process] = {}
        self.readers: list[asyncio.Task[None]] = []

    async def start_clients(self, cells: list[Cell]) -> None:
        for folder in (BEGUN, HOLDS, RUNS):
            folder.mkdir()
        for name in {cell.program.script for cell in cells}:
            command = [*self.caller.command, "run", "--mesh-only", "--", *script(name)]
            self.clients[name] = await start(name, command)
            self.readers.append(asyncio.create_task(self.read_results(self.clients[name])))

    async def read_results(self, client: Process) -> None:
        assert client.stdout
        async for line in client.stdout:
            ended = json.loads(line)
            call = self.all[ended["call"]]
            # A late result does not undo a hang.
            if call.result is None:
                call.result = ended["result"]

    def begin(self, cell: Cell, kind: str, when: str, *, is_held: bool = False) -> Call:
        clock = time.strftime("%T", time.gmtime())
        call = Call(f"call-{len(self.all)}", cell, kind, f"{when} ({clock})")
        self.all[call.name] = call
        if is_held:
            (HOLDS / call.name).touch()
        order = {
            "cell": str(cell),
            "program": cell.program.name,
            "address": cell.address(self.caller.command, self.caller.gateway),
            "kind": kind,
            "call": call.name,
        }
        orders = self.clients[cell.program.script].stdin
        assert orders
        orders.write(json.dumps(order).encode() + b"\n")
        return call

    async def make_each(
        self, cells: list[Cell], kinds: list[str], when: str, *, is_held: bool = False
    ) -> list[Call]:
        """Makes the calls that each cell's program has, and waits until they end or are held."""
        calls: list[Call] = []
        for cell in cells:
            own = [kind for kind in kinds if kind in cell.program.kinds]
            calls += [self.begin(cell, kind, when, is_held=is_held) for kind in own]
            # On a slow machine, a larger burst would run into the clients' own time limits.
            await until_ended(calls, or_begun=is_held, but=2 if cell.program.is_command else 6)
        await until_ended(calls, or_begun=is_held)
        return calls


async def until_ended(calls: Iterable[Call], *, or_begun: bool = False, but: int = 0) -> None:
    """Waits for all calls `but` a few. They have hung if none advances within the limit."""
    waiting = list(calls)
    advanced = time.monotonic()
    while time.monotonic() - advanced < WAIT_LIMIT_SECONDS:
        rest = [c for c in waiting if c.result is None and not (or_begun and c.has_begun())]
        if len(rest) <= but:
            return
        if len(rest) < len(waiting):
            advanced = time.monotonic()
        waiting = rest
        await asyncio.sleep(0.1)
    for call in waiting:
        call.result = "never began" if or_begun else "never ended"
