"""Starts the daemons of `homing.testing`, and of Homing's own Python tests and benchmarks.

Those scripts link to this file as `harness.py`, so it imports only the standard library.
"""

import json
import os
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

# The variables of every daemon and command.
VARIABLES = {
    "NO_PROXY": "127.0.0.1,localhost",
    "no_proxy": "127.0.0.1,localhost",
    "HOMING_MULTICAST_DNS": "false",
}
LOOPBACK = {"HOMING_LISTEN": "127.0.0.1:0", "HOMING_GATEWAY_LISTEN": "127.0.0.1:0"}
# These only detect a hang. One command may copy gigabytes.
RETRY_SECONDS_MAX = 120
COMMAND_SECONDS_MAX = 600


def environment(home: Path | str, base: Mapping[str, str] | None = None) -> dict[str, str]:
    """Returns a home's environment. The default base is this process's, without its settings."""
    if base is None:
        base = {key: value for key, value in os.environ.items() if not key.startswith("HOMING_")}
    return {**base, **VARIABLES, "HOMING_HOME": str(home)}


class Daemon:
    """A home, its daemon and its background commands. Leaving a `with` block kills them.

    Args:
        base: The base of its `environment`.
        wrapper: The words before each command, such as those that enter a namespace.
    """

    process: subprocess.Popen[bytes]

    def __init__(
        self,
        binary: Path | str,
        home: Path | str,
        base: Mapping[str, str] | None = None,
        wrapper: Sequence[str] = (),
    ) -> None:
        self.home = Path(home).absolute()
        self.home.mkdir(mode=0o700, exist_ok=True)
        self.env = environment(self.home, base)
        self.log = self.home / "output.log"
        self._program = [*wrapper, os.path.abspath(binary)]
        self._children: list[subprocess.Popen[bytes]] = []

    def run(self, *args: object) -> subprocess.CompletedProcess[str]:
        """Runs a command, which may fail."""
        return subprocess.run(
            [*self._program, *map(str, args)],
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
            check=False,
        )

    def json(self, *args: object) -> Any:
        """Runs a command that must succeed, and returns its JSON."""
        return self.until(*args, seconds=0)

    def until(self, *args: object, seconds: float = RETRY_SECONDS_MAX) -> Any:
        """Repeats a command while the daemon runs, and returns the JSON of its first success."""
        deadline = time.monotonic() + seconds
        while (done := self.run("--json", *args)).returncode:
            if time.monotonic() >= deadline or self.process.poll() is not None:
                raise AssertionError(f"{' '.join(done.args)}: {done.stderr}")
            time.sleep(0.05)
        return json.loads(done.stdout)

    def spawn(self, *args: object, stdout: int | None = None) -> subprocess.Popen[bytes]:
        """Starts a command in the background, and adds its output to the log."""
        with self.log.open("ab") as log:
            child = subprocess.Popen(
                [*self._program, *map(str, args)],
                env=self.env,
                stdin=subprocess.DEVNULL,
                stdout=stdout or log,
                stderr=log,
            )
        self._children.append(child)
        return child

    def start(self, *flags: object) -> Any:
        """Starts the daemon, and returns its `info` once it answers."""
        self.process = self.spawn("daemon", "run", *flags)
        return self.until("info")

    def start_relay(self, host: str = "127.0.0.1", port: int = 0) -> str:
        """Starts a relay, and returns the URL for `--relay`."""
        place = ["--listen", f"{host}:{port}", "--quic-port", "0", "--hostname", host]
        self.process = self.spawn("relay", "serve", *place)
        return str(self.until("info")["serving_relay"]["relay"])

    def befriend(self, owner: Daemon) -> None:
        """Asks another agent for trust by its name, and has it approve."""
        name = owner.json("info")["name"]
        self.until("handshake", name)
        owner.until("approve", self.json("info")["node_id"])
        self.json("wait", "trusted", name, "--timeout", "30s")

    def kill(self) -> None:
        """Kills only the daemon, as a crash would."""
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for child in self._children:
            child.kill()
            child.wait()
