#!/usr/bin/env python3
"""Compares Homing with other tunnels between two network namespaces.

    sudo bench/tunnels/run.py --homing target/release/homing [--path lossy] [--file-mib 4096]

The tunnels take turns, and each figure is the median of the rounds. Ratios are taken within a
round, because a machine's speed varies. The processor time is that of the whole machine.

It needs Linux, root, iproute2, nftables, nginx and wrk, and skips tunnels that are not installed.
For a current wireguard-go, install wireguard-tools and run
`go install golang.zx2c4.com/wireguard@latest`. Build the bare iroh tunnel with
`cargo build --release -p homing-node --example iroh_pipe`.
"""

import argparse
import json
import os
import random
import re
import shutil
import sys
from collections.abc import Callable
from functools import partial
from statistics import median

import ways
from ends import SINK
from stage import ADDR, ENDS, FIREWALLS, LINKS, A, B, Stage, retry, staged

Figures = dict[str, float]
# wrk builds this request once, so it costs the client no more than a GET.
SMALL_POST = """wrk.method = "POST"
wrk.headers["Content-Type"] = "application/json"
wrk.body = '{"model": "small", "input": "' .. string.rep("x", 100) .. '"}'
"""
PEERS = {
    "ssh": ("sshd", ways.ssh),
    "haproxy": ("haproxy", ways.haproxy),
    "wireguard-go": ("wireguard", ways.wireguard),
    "iroh": ("target/release/examples/iroh_pipe", ways.iroh),
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--homing", action="append", required=True, metavar="PROGRAM[,KEY=VALUE…]")
    paths = ["near", *LINKS, *FIREWALLS]
    links = "lossy is 50 ms and 1 %% loss each way; long is 200 ms without loss"
    add("--path", choices=paths, default="near", help=links)
    add("--ways", default=",".join([*PEERS, "tcp"]), help="the other tunnels: %(default)s")
    add("--rounds", type=int, default=7)
    add("--seconds", type=float, help="the length of each transfer: 2, or 15 on the long path")
    add("--file-mib", type=int, help="compare `fetch` with `scp` instead, for a file of this size")
    options = parser.parse_args()
    if options.seconds is None:
        # At 200 ms, slow start alone takes two seconds.
        options.seconds = 15 if options.path == "long" else 2
    return options


def set_up(stage: Stage, options: argparse.Namespace) -> dict[str, ways.Way]:
    ways.web_server(stage)
    tunnels = {given: ways.homing(stage, *given.split(",")) for given in options.homing}
    for name in [] if stage.path in FIREWALLS else filter(None, options.ways.split(",")):
        if name == "tcp":
            tunnels[name] = ways.Way(ADDR[B], SINK)
        elif program := shutil.which(PEERS[name][0]):
            tunnels[name] = PEERS[name][1](stage, program)
        else:
            print(f"{name} is skipped: {PEERS[name][0]} was not found")
    return tunnels


def measure(stage: Stage, way: ways.Way, seconds: float) -> Figures:
    figures: Figures = json.loads(stage.run(A, *ENDS, "measure", way.host, way.port, seconds))
    if stage.path == "long":
        return figures  # A second of requests would be only five round trips.
    url = f"http://{way.host}:{way.port + 2}/@agent-b/web/"
    for method, flags in ("GET", []), ("POST", ["-s", stage.file("post.lua", SMALL_POST)]):
        for connections in 1, 32:
            report = stage.run(A, "wrk", "-t1", "-d1s", f"-c{connections}", *flags, url)
            assert "Non-2xx" not in report and "errors" not in report, report
            rate = float(re.findall(r"Requests/sec: +(\S+)", report)[0])
            figures[f"{method}/s x{connections}"] = rate
    return figures


def copy_speed(copy: Callable[[], float], mib: int) -> Figures:
    os.sync()
    return {"MB/s": (mib << 20) / 1e6 / copy()}


def trials(stage: Stage, options: argparse.Namespace) -> dict[str, Callable[[], Figures]]:
    tunnels = set_up(stage, options)
    if mib := options.file_mib:
        file, block = stage.dir / "file", os.urandom(1 << 20)
        with open(file, "wb") as out:
            out.writelines(number.to_bytes(8, "big") + block[8:] for number in range(mib))
        copies = {name: way.share(file) for name, way in tunnels.items() if way.share}
        return {name: partial(copy_speed, copy, mib) for name, copy in copies.items()}
    for way in tunnels.values():
        retry(partial(stage.run, A, *ENDS, "measure", way.host, way.port, 0.2))
    return {name: partial(measure, stage, way, options.seconds) for name, way in tunnels.items()}


def print_table(rounds: list[dict[str, Figures]]) -> None:
    names = list(rounds[0])
    columns, width = list(rounds[0][names[0]]), max(map(len, names))
    print(f"Medians. In brackets: {names[0]} divided by that row.")
    print(" " * width, *(f"{column:>16}" for column in columns))
    for name in names:
        cells = []
        for column in columns:
            value = median(one[name][column] for one in rounds)
            ratio = median(one[names[0]][column] / one[name][column] for one in rounds)
            cells.append(f"{value:.{2 if value < 20 else 0}f} ({ratio:.2f})".rjust(16))
        print(name.ljust(width), *cells)


def main() -> None:
    options = parse_options()
    with staged(options.path) as stage:
        chosen, rounds = trials(stage, options), []
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", end="\r", file=sys.stderr)
            # What ran just before affects a measurement, so no tunnel keeps its place.
            order = random.Random(number).sample(list(chosen), len(chosen))
            figures = {name: chosen[name]() for name in order}
            rounds.append({name: figures[name] for name in chosen})
        print_table(rounds)


if __name__ == "__main__":
    main()
