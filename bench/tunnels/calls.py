#!/usr/bin/env python3
"""Measures the processor time of a call, beside other proxies that do the same job.

    sudo bench/tunnels/calls.py --homing target/release/homing

Only the time of the two proxies counts. They take turns, and each figure is the median of the
rounds. It needs Linux, root, iproute2, curl, openssl, nginx, HAProxy and wrk.
"""

import argparse
import random
import re
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import proxies
from loads import HEADERS, tool_call
from run import Figures, print_table
from stage import A, B, Stage, staged

SCRIPT = [sys.executable, Path(__file__).resolve().with_name("loads.py")]


def flood(connections: int, size: int, stage: Stage, port: int, path: str) -> int:
    """Posts calls of `size` bytes as fast as they are answered, and returns their number."""
    body = stage.file("body", tool_call(size))
    lines = ['wrk.method = "POST"', f'wrk.body = io.open("{body}"):read("*a")']
    lines += [f'wrk.headers["{name}"] = "{value}"' for name, value in HEADERS.items()]
    script, url = stage.file("post.lua", "\n".join(lines)), f"http://127.0.0.1:{port}{path}"
    report = stage.run(A, "wrk", "-t1", "-d2s", f"-c{connections}", "-s", script, url)
    assert "Non-2xx" not in report and "errors" not in report, report
    return int(re.findall(r"(\d+) requests in", report)[0])


def scripted(load: str, stage: Stage, port: int, path: str) -> int:
    return int(stage.run(A, *SCRIPT, load, port, path))


# Each load has its service, and a function that returns the number of calls or tokens.
LOADS: dict[str, tuple[str, Callable[[Stage, int, str], int]]] = {
    "small": ("web", partial(flood, 1, 100)),
    "small-32": ("web", partial(flood, 32, 100)),
    "tool": ("mcp", partial(flood, 1, 100)),
    "100kB": ("web", partial(flood, 8, 100_000)),
    "1MB": ("web", partial(flood, 8, 1_000_000)),
    "tokens": ("events", partial(scripted, "tokens")),
    "paced": ("web", partial(scripted, "paced")),
    "paced-tool": ("mcp", partial(scripted, "paced")),
    "300ms": ("model", partial(scripted, "thinking")),
}


def microseconds_each(stage: Stage, pair: proxies.Pair, load: str) -> float:
    service, run = LOADS[load]
    before = pair.processor_seconds()
    count = run(stage, pair.port, f"{pair.prefix}{service}/")
    return (pair.processor_seconds() - before) * 1e6 / count


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--homing", action="append", required=True, metavar="PROGRAM[,KEY=VALUE…]")
    add("--ways", default=",".join(proxies.PEERS), help="the other proxies: %(default)s")
    add("--loads", default=",".join(LOADS), help="%(default)s")
    add("--rounds", type=int, default=3)
    options = parser.parse_args()
    with staged("near") as stage:
        proxies.origin(stage)
        stage.start(B, *SCRIPT, "serve")
        pairs = {given: proxies.homing(stage, *given.split(",")) for given in options.homing}
        pairs |= {name: proxies.PEERS[name](stage) for name in options.ways.split(",") if name}
        rounds: list[dict[str, Figures]] = []
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", end="\r", file=sys.stderr)
            rounds.append({name: {} for name in pairs})
            for load in options.loads.split(","):
                for name in random.Random(number).sample(list(pairs), len(pairs)):
                    rounds[-1][name][load] = microseconds_each(stage, pairs[name], load)
        print("Microseconds of processor time for each call or token.")
        print_table(rounds)


if __name__ == "__main__":
    main()
