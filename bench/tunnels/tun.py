#!/usr/bin/env python3
"""Compares the TUN interface with a plain Homing stream and, if it is installed, yggdrasil.

    sudo bench/tunnels/tun.py [SECONDS [ROUNDS]]    # 5 s and 3 rounds; $HOMING_BIN names the binary

It needs Linux, root, iproute2, iperf3 and ping.
"""

import json
import os
import re
import shutil
import sys
from functools import partial
from statistics import median

from stage import ADDR, A, B, Stage, retry, staged
from ways import Way, agents

IPERF = 5201


def yggdrasil(stage: Stage) -> Way:
    url = f"tcp://{ADDR[A]}:{stage.ports()}"
    for name, role in (A, "Listen"), (B, "Peers"):
        config = json.loads(stage.run(name, "yggdrasil", "-genconf", "-json"))
        config |= {role: [url], "MulticastInterfaces": [], "AdminListen": "none", "IfName": "ygg0"}
        file = stage.file(f"yggdrasil-{name}", json.dumps(config))
        stage.start(name, "yggdrasil", "-useconffile", file)
    return Way(stage.run(B, "yggdrasil", "-useconffile", file, "-address"), IPERF)


def set_up(stage: Stage) -> dict[str, Way]:
    stage.start(B, "iperf3", "-s", "-p", IPERF)
    program = os.environ.get("HOMING_BIN", "target/release/homing")
    a, b = agents(stage, program, "--tun", "--set", "gateway.enabled=false")
    b.json("expose", IPERF)
    a.spawn("forward", IPERF, f"agent-b:{IPERF}")
    hosts = {"cable": ADDR[B], "stream": "127.0.0.1", "tun": b.json("info")["address"]}
    ways = {name: Way(host, IPERF) for name, host in hosts.items()}
    if shutil.which("yggdrasil"):
        ways["yggdrasil"] = yggdrasil(stage)
    for way in ways.values():
        retry(partial(stage.run, A, "ping", "-c1", "-W1", way.host))
        retry(partial(stage.run, A, "iperf3", "-c", way.host, "-p", way.port, "-n1"))
    return ways


def mbit_per_second(stage: Stage, way: Way, seconds: int) -> float:
    # The server takes one client at a time, and may not have seen the last one leave.
    command = ["iperf3", "-c", way.host, "-p", way.port, "-t", seconds, "-fm"]
    report = retry(partial(stage.run, A, *command))
    return float(re.findall(r"(\S+) Mbits/sec +receiver", report)[0])


def ping_ms(stage: Stage, way: Way) -> str:
    report = stage.run(A, "ping", "-n", "-i0.05", "-c40", "-W2", way.host)
    return report.rpartition("= ")[2].split("/")[1]


def main(seconds: int = 5, rounds: int = 3) -> None:
    with staged("near") as stage:
        ways = set_up(stage)
        samples = [
            {name: mbit_per_second(stage, way, seconds) for name, way in ways.items()}
            for _ in range(rounds)
        ]
        rates = {name: median(one[name] for one in samples) for name in ways}
        load = os.getloadavg()[0]
        print(f"{seconds} s, median of {rounds} rounds, {os.cpu_count()} cores, load {load:.1f}")
        print(f"{'way':<10} {'Mbit/s':>8} {'of stream':>10} {'ping ms':>8}")
        for name, rate in rates.items():
            ping = "" if name == "stream" else ping_ms(stage, ways[name])
            print(f"{name:<10} {rate:>8.0f} {rate / rates['stream']:>10.2f} {ping:>8}")
        if "yggdrasil" in rates:
            print(f"tun / yggdrasil: {rates['tun'] / rates['yggdrasil']:.2f}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
