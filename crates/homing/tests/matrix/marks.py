"""Files through which the test follows and holds each call. `marks.js` does the same for Node.

All programs share one working directory. Each call has a unique name, which is its only argument
and its expected result.
"""

import asyncio
import os
from pathlib import Path

RUNS = Path("runs")
BEGUN = Path("begun")
HOLDS = Path("holds")


def record_run(call: str) -> None:
    """Adds a line with this server's name each time that it runs the call."""
    with (RUNS / call).open("a") as file:
        file.write(os.environ["SERVER_NAME"] + "\n")


def record_begun(call: str) -> None:
    """Says that the client has the call's first progress report, its question or its task."""
    (BEGUN / call).touch()


async def released(call: str) -> None:
    """Waits while the test holds the call."""
    hold = HOLDS / call
    while hold.exists():
        await asyncio.sleep(0.5)
