"""Two network namespaces, the path between them, and the processes in them."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import Daemon

A, B = f"hbench-{os.getpid()}-a", f"hbench-{os.getpid()}-b"
ADDR = {A: "10.213.0.1", B: "10.213.0.2"}
ENDS = [sys.executable, Path(__file__).resolve().with_name("ends.py")]
RELAY_PORTS = "7000-7999"
# What the firewall of B drops, for the paths that need a relay.
FIREWALLS = {
    "no-udp": "iif far meta l4proto udp drop;",
    "relay": f"tcp dport {RELAY_PORTS} accept; iif far drop;",
}
# The delay in seconds and the loss in each direction, for the paths through a link in user space.
LINKS = {"lossy": (0.025, 0.01), "long": (0.1, 0.0)}


class Stage:
    def __init__(self, path: str) -> None:
        self.path = path
        self.dir = Path(tempfile.mkdtemp(prefix="hbench-"))
        self.children: list[subprocess.Popen[bytes]] = []
        self.daemons = ExitStack()
        self.last_port = 6000

    def daemon(self, where: str, program: str) -> Daemon:
        home = tempfile.mkdtemp(dir=self.dir)
        return self.daemons.enter_context(Daemon(program, home, wrapper=inside(where)))

    def run(self, where: str, *command: object, stdin: str = "") -> str:
        words = [*inside(where), *map(str, command)]
        return subprocess.run(
            words, input=stdin, check=True, capture_output=True, text=True, timeout=600
        ).stdout.strip()

    def start(self, where: str, *command: object) -> int:
        """Starts a program that runs until the end, and returns its process ID."""
        words = [*inside(where), *map(str, command)]
        with open(self.dir / f"{len(self.children)}.log", "w") as log:
            child = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.children.append(child)
        return child.pid

    def file(self, name: str, text: str) -> Path:
        (self.dir / name).write_text(text)
        return self.dir / name

    def ports(self) -> int:
        """Returns the first of ten unused ports."""
        self.last_port += 10
        return self.last_port

    def up(self) -> None:
        for name in A, B:
            subprocess.run(["ip", "netns", "add", name], check=True)
            self.run(name, "ip", "link", "set", "lo", "up")
        if self.path in LINKS:
            self.start(A, *ENDS, "link", *LINKS[self.path])
        else:
            self.run(A, "ip", "link", "add", "near", "type", "veth", "peer", "name", "far")
        retry(lambda: self.run(A, "ip", "link", "set", "far", "netns", B))
        for name, device in (A, "near"), (B, "far"):
            self.run(name, "ip", "addr", "add", f"{ADDR[name]}/24", "dev", device)
            self.run(name, "ip", "link", "set", device, "up")
            if self.path == "long":
                # A whole window can arrive at once, and this path must lose nothing.
                self.run(name, "ip", "link", "set", device, "txqueuelen", 20000)
        if rules := FIREWALLS.get(self.path):
            chain = f"chain input {{ type filter hook input priority 0; {rules} }}"
            self.run(B, "nft", "-f", self.file("rules", f"table inet bench {{\n{chain}\n}}\n"))
        self.start(B, *ENDS, "serve")

    def down(self) -> None:
        self.daemons.close()
        for child in reversed(self.children):
            child.terminate()
        for child in self.children:
            try:
                child.wait(10)
            except subprocess.TimeoutExpired:
                child.kill()
        for name in A, B:
            subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)
        shutil.rmtree(self.dir, ignore_errors=True)


@contextmanager
def staged(path: str) -> Iterator[Stage]:
    # Exit by an exception, so that the namespaces are removed.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    stage = Stage(path)
    try:
        stage.up()
        yield stage
    finally:
        stage.down()


def inside(namespace: str) -> list[str]:
    return ["ip", "netns", "exec", namespace]


def retry[T](action: Callable[[], T]) -> T:
    """Repeats a command for up to half a minute, until what it needs has started."""
    deadline = time.monotonic() + 30
    while True:
        try:
            return action()
        except subprocess.CalledProcessError as error:
            if time.monotonic() > deadline:
                sys.exit(f"{' '.join(error.cmd)}: {error.stderr}")
            time.sleep(0.1)
