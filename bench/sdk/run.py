"""Compares the SDKs' streams with a Unix socket and `homing connect`: `cargo xtask bench sdk`.

Two daemons of $HOMING_BIN run on loopback. Each SDK is used at both ends, in separate processes.
The routes take turns, and the table shows the medians of all rounds.
"""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from homing.testing import Agent, Mesh

HERE = Path(__file__).parent
ROUNDS = 7
ROUTES = {
    "unix": "bare Unix socket",
    "daemon": "daemons, raw sockets",
    "connect": "homing connect",
    "go": "Go SDK",
    "python": "Python SDK",
}
Samples = dict[str, list[float]]


def measure(planner: Agent, worker: Agent) -> tuple[Samples, Samples]:
    """Returns each route's round-trip times and bytes per second."""
    go, python = [worker.home / "bench"], [sys.executable, HERE / "peer.py"]
    socket, pipe = worker.home / "bare.sock", subprocess.PIPE
    subprocess.run(["go", "build", "-o", *go], cwd=HERE, check=True)
    latencies: Samples = {route: [] for route in ROUTES}
    rates: Samples = {route: [] for route in ROUTES}
    with ExitStack() as servers:
        for program in (go, python):
            command = [*program, "serve", socket]
            server = subprocess.Popen(command, env=worker.env, stdin=pipe, stdout=pipe)
            servers.enter_context(server).stdout.readline()
        worker.run("expose", f"unix:{socket}", "--tcp")
        planner.run("wait", "direct", "worker", "--timeout", "30s")
        for number in range(1, ROUNDS + 1):
            print(f"round {number} of {ROUNDS}", file=sys.stderr)
            for route in ROUTES:
                command = [*(python if route == "python" else go), route, socket]
                result = subprocess.check_output(command, env=planner.env, timeout=30).split()
                latencies[route].append(float(result[0]))
                rates[route].append(float(result[1]))
    return latencies, rates


def main() -> None:
    """Prints the table."""
    with Mesh(names=["planner", "worker"]) as mesh:
        latencies, rates = measure(*mesh)
    print(f"{'':22}{'round trip':>12}{'throughput':>14}{'range':>14}{'of daemons':>12}")
    for route, label in ROUTES.items():
        rate = median(rates[route])
        spread = f"{min(rates[route]) / 1e6:.0f}-{max(rates[route]) / 1e6:.0f}"
        print(
            f"{label:22}{median(latencies[route]) * 1e6:9.0f} µs{rate / 1e6:9.0f} MB/s"
            f"{spread:>14}{rate / median(rates['daemon']):12.2f}"
        )


if __name__ == "__main__":
    main()
