"""Replaces three replicas in turn while every cell has work open.

The test holds that work until the replica drains, so the overlap does not depend on any timing.
"""

import asyncio
import itertools
import os
import time

from calls import Call, Calls, until_ended
from cells import NAMED_WORKER, Cell
from fleet import Caller, Replica
from processes import WAIT_LIMIT_SECONDS

LONG_KINDS = ["progress", "question", "task"]
# Longer than the silence after which a drain takes a stream for idle.
SILENCE_SECONDS = 3


def say(text: str) -> None:
    print(time.strftime("%T", time.gmtime()), text, flush=True)


class Rollout:
    def __init__(self, cells: list[Cell], is_takeover: bool) -> None:
        self.cells = cells
        self.is_takeover = is_takeover
        self.lasting = [cell for cell in cells if not cell.program.is_command]
        self.caller = Caller("caller")
        self.calls = Calls(self.caller)
        self.replicas = [Replica(name, 1) for name in (NAMED_WORKER, "worker-2", "worker-3")]
        self.faults: list[str] = []

    async def prepare(self) -> None:
        await self.caller.create_fleet()
        await self.calls.start_clients(self.cells)
        await asyncio.gather(*(replica.start_servers() for replica in self.replicas))

    async def join(self, replicas: list[Replica], ready: int) -> None:
        for replica in replicas:
            await replica.join(self.caller.token)
        await self.caller.until_ready(ready)

    async def without_restart(self) -> None:
        await self.join(self.replicas, ready=3)
        await self.connect()
        held = await self.hold(self.cells, "without a restart")
        await self.release(held)
        await self.check_rules()

    async def with_restarts(self) -> None:
        # The others join later, so that every cell's first work is on the first replica to stop.
        first, *others = self.replicas
        await self.join([first], ready=1)
        await self.connect()
        held = await self.hold(self.cells, f"across the stop of {first.name}")
        await self.join(others, ready=3)
        await self.replace(first, self.cells, held, last="progress")
        commands = [cell for cell in self.cells if cell.program.is_command and not cell.is_by_tag]
        await self.calls.make_each(commands, ["plain"], f"after the restart of {first.name}")

        by_tag = [cell for cell in self.lasting if cell.is_by_tag]
        for replica, last in zip(others, ["question", "task"], strict=True):
            held = await self.hold(by_tag, f"across the stop of {replica.name}")
            await self.replace(replica, by_tag, held, last)

        await self.release(await self.hold(self.lasting, "after the restarts"))
        await self.check_rules()

    async def connect(self) -> None:
        say(f"connecting {len(self.lasting)} clients")
        await self.calls.make_each(self.lasting, ["plain"], "at the start")

    async def hold(self, cells: list[Cell], when: str) -> list[Call]:
        say(f"holding calls in {len(cells)} cells {when}")
        return await self.calls.make_each(cells, LONG_KINDS, when, is_held=True)

    async def release(self, held: list[Call]) -> None:
        for call in held:
            call.release()
        await until_ended(held)

    async def replace(self, old: Replica, cells: list[Cell], held: list[Call], last: str) -> None:
        """Replaces a daemon and its servers. In the end, only `last` calls hold up its stop."""
        new = Replica(old.name, 2, f"{old.name}-moved" if self.is_takeover else old.home)
        await new.start_servers()
        when = f"during the stop of {old.name}"
        steady = asyncio.create_task(self.call_steadily(when))
        say(f"stopping {old.name}")
        if self.is_takeover:
            key = os.path.abspath(f"{old.home}/identity.json")
            await new.join(self.caller.token, "--takeover", "--identity", key)
            await self.caller.until_reaches(new)
        stop = asyncio.create_task(old.stop())
        await self.caller.until_ready(3 if self.is_takeover else 2)
        begun = await self.work_during_drain(cells, held, last, when)
        await asyncio.wait([stop], timeout=WAIT_LIMIT_SECONDS)
        if not stop.done():
            # The stop then names what it was still waiting for.
            self.faults.append(f"{old.name} went on draining after its work had ended")
            old.daemon.process.terminate()
        printed = await asyncio.wait_for(stop, WAIT_LIMIT_SECONDS)
        say(printed.strip())
        if not printed.startswith("✓"):
            self.faults.append(f"{old.name} stopped without a tick: {printed}")
        if not self.is_takeover:
            await self.join([new], ready=3)
        steady.cancel()
        await until_ended(self.calls.all.values())
        for call in begun:
            if old.server_name in call.servers():
                call.result = "ran on the replica that was draining"

    async def work_during_drain(
        self, cells: list[Cell], held: list[Call], last: str, when: str
    ) -> list[Call]:
        """Begins new calls while the held ones are open, then ends those. Returns the new ones."""
        by_tag = [cell for cell in cells if cell.is_by_tag]
        moved = await self.calls.make_each(by_tag, ["plain", "question"], when)
        early = [call for call in held if call.cell.is_by_tag or call.kind != "question"]
        await self.release([call for call in early if call.kind != last])

        # A call by name waits for the successor, and must not hold back its client's answers.
        # It begins late, because that wait has a limit.
        by_name = [cell for cell in cells if not cell.is_by_tag and not cell.program.is_command]
        waiting = [self.calls.begin(cell, "plain", when) for cell in by_name]
        await self.release([call for call in held if call.kind != last])
        await asyncio.sleep(SILENCE_SECONDS)
        await self.release(held)
        return moved + waiting

    async def call_steadily(self, when: str) -> None:
        """Keeps calls going through the moments at which a drain begins and a daemon exits."""
        for cell in itertools.cycle(cell for cell in self.lasting if cell.is_by_tag):
            await until_ended([self.calls.begin(cell, "plain", when)])

    async def check_rules(self) -> None:
        ruled = [cell for cell in self.lasting if cell.has_rule]
        await until_ended([self.calls.begin(cell, "secret", "at the end") for cell in ruled])
