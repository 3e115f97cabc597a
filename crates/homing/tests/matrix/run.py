"""Runs real MCP, A2A and gRPC clients through a rolling restart of three replicas.

It tests $HOMING_BIN or target/debug/homing, and needs the environment that `cargo xtask test --all`
installs in target/matrix-tools.
"""

import argparse
import asyncio
import os
import re
import shutil
import signal
import sys
import tempfile
import traceback

from cells import CELLS
from processes import kill_all
from rollout import Rollout


def report(rollout: Rollout) -> bool:
    """Prints every fault and a line for each program, and returns whether all passed."""
    calls = rollout.calls.all.values()
    failed = set()
    for call in calls:
        if fault := call.fault():
            failed.add(call.cell)
            print(f"FAILED {call.cell}: {call.kind} {call.when}: {fault}")
    for fault in rollout.faults:
        print("FAILED", fault)
    for program in dict.fromkeys(cell.program for cell in rollout.cells):
        cells = {cell for cell in rollout.cells if cell.program == program}
        count = sum(call.cell in cells for call in calls)
        print(
            f"{program.name:16} {len(cells & failed)} of {len(cells)} cells failed, {count} calls"
        )
    return not failed and not rollout.faults


async def run(rollout: Rollout, has_restarts: bool) -> bool:
    task = asyncio.current_task()
    assert task
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    try:
        await rollout.prepare()
        await (rollout.with_restarts() if has_restarts else rollout.without_restart())
    except AssertionError, TimeoutError, asyncio.CancelledError:
        rollout.faults.append(traceback.format_exc())
    finally:
        await kill_all()
    return report(rollout)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression for cells")
    parser.add_argument("--list", action="store_true", help="print the cells and run nothing")
    parser.add_argument("--no-restart", action="store_true", help="leave the replicas running")
    parser.add_argument("--takeover", action="store_true", help="move each replica to a new home")
    parser.add_argument("--folder", help="keep the homes and logs in this empty directory")
    options = parser.parse_args()
    cells = [cell for cell in CELLS if re.search(options.pattern, str(cell))]
    if not cells:
        parser.error("no cell matches the pattern; see --list")
    if options.list:
        print(*cells, sep="\n")
        return
    os.chdir(options.folder or tempfile.mkdtemp(prefix="matrix-"))
    if not asyncio.run(run(Rollout(cells, options.takeover), not options.no_restart)):
        sys.exit(f"the logs are in {os.getcwd()}")
    if not options.folder:
        shutil.rmtree(os.getcwd())


main()
