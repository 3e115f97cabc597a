"""Hosts on one bridge. Each has a network namespace, and so its own loopback and default ports."""

import itertools
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from harness import Daemon

BINARY = os.path.abspath(os.environ.get("HOMING_BIN", "target/debug/homing"))
TOOLS = Path(os.environ.get("HOMING_FRAMEWORK_TOOLS", "target/framework-tools")).absolute()
# This only detects a hang.
WAIT_LIMIT_SECONDS = float(os.environ.get("HOMING_TEST_WAIT", "240"))
# The bridge's own address, which has the relay and the model.
BRIDGE = "198.18.0.1"
INSIDE_VARIABLE = "IN_STORY_NAMESPACE"
NO_TELEMETRY = {
    "OTEL_SDK_DISABLED": "true",
    "OTEL_INSTRUMENTATION_A2A_SDK_ENABLED": "false",
    "MASTRA_TELEMETRY_DISABLED": "1",
    "MASTRA_OFFLINE": "true",
    "NO_GCE_CHECK": "true",
    "AWS_EC2_METADATA_DISABLED": "true",
    "npm_config_offline": "true",
}

_numbers = itertools.count(2)


def isolate() -> None:
    """Runs this script again in a network with only the bridge. All its processes end with it."""
    if INSIDE_VARIABLE not in os.environ:
        os.environ[INSIDE_VARIABLE] = "1"
        flags = ["--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"]
        # This shell stays, to collect the processes that have lost their parents.
        init = ["sh", "-c", '"$@"; exit $?', "init"]
        os.execvp("unshare", ["unshare", *flags, *init, sys.executable, *sys.argv])
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "there must be no route out"
    ip("link set lo up", "link add hosts type bridge", "link set hosts up")
    ip(f"address add {BRIDGE}/24 dev hosts")


def ip(*lines: str, wrapper: tuple[str, ...] = ()) -> None:
    subprocess.run([*wrapper, "ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)


def until[T](condition: str, check: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + WAIT_LIMIT_SECONDS
    while not (value := check()):
        assert time.monotonic() < deadline, f"gave up waiting until {condition}"
        time.sleep(0.2)
    return value


def daemon_in(folder: Path, wrapper: tuple[str, ...] = ()) -> Daemon:
    """Returns a daemon whose environment has none of the developer's settings and proxies."""
    (folder / "bin").mkdir(parents=True)
    (folder / "bin/homing").symlink_to(BINARY)
    variables = {
        "PATH": f"{folder}/bin:{os.environ['PATH']}",
        "HOME": str(folder),
        "LANG": "C.UTF-8",
        "HOMING_LOG_LEVEL": os.environ.get("HOMING_LOG_LEVEL", "debug"),
        **NO_TELEMETRY,
    }
    daemon = Daemon(BINARY, folder / ".homing", variables, wrapper)
    # A failed test keeps only the logs in the top folder.
    daemon.log = folder.with_name(f"{folder.name}-daemon.log")
    return daemon


class Host:
    """A machine with one framework installed, whose programs write to `NAME.log`."""

    def __init__(self, name: str, framework: str, variables: dict[str, str]) -> None:
        self.name = name
        self.folder = Path(name).absolute()
        self._servers: dict[subprocess.Popen[bytes], int] = {}
        self._link = self._connect()
        self.daemon = daemon_in(self.folder, self._enter)
        self.variables = self.daemon.env | variables
        self.variables["PATH"] = f"{TOOLS / framework}/bin:{self.variables['PATH']}"

    def _connect(self) -> str:
        hold = ["unshare", "--net", "sh", "-c", "echo; exec sleep infinity"]
        holder = subprocess.Popen(hold, stdout=subprocess.PIPE)
        assert holder.stdout
        holder.stdout.readline()
        self._enter = ("nsenter", f"--net=/proc/{holder.pid}/ns/net")
        number = next(_numbers)
        link = f"host{number}"
        ip(f"link add {link} up master hosts type veth peer name eth0 netns {holder.pid}")
        address = f"address add 198.18.0.{number}/24 dev eth0"
        ip("link set lo up", "link set eth0 up", address, wrapper=self._enter)
        return link

    def save(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def start(self, command: str, stdout: int | None = None) -> subprocess.Popen[bytes]:
        """Starts a shell command in a process group of its own."""
        with Path(f"{self.name}.log").open("a") as log:
            print("$", command, file=log, flush=True)
            return subprocess.Popen(
                [*self._enter, "sh", "-ec", command],
                cwd=self.folder,
                env=self.variables,
                stdin=subprocess.DEVNULL,
                stdout=stdout or log,
                stderr=log,
                start_new_session=True,
            )

    def run(self, command: str) -> str:
        """Runs a shell command that must succeed, and returns what it prints."""
        process = self.start(command, subprocess.PIPE)
        printed = process.communicate(timeout=WAIT_LIMIT_SECONDS)[0].decode()
        assert process.returncode == 0, f"{command} failed: {printed}; see {self.name}.log"
        return printed

    def serve(self, command: str, port: int) -> None:
        """Starts a server, and waits until it listens."""
        server = self.start(command)
        self._servers[server] = port
        until(f"{command} listens", lambda: server.poll() is not None or self._listens(port))
        assert server.returncode is None, f"{command} has ended; see {self.name}.log"

    def _listens(self, port: int) -> bool:
        return bool(subprocess.check_output([*self._enter, "ss", "-Hltn", f"sport = {port}"]))

    def kill_servers(self) -> None:
        for server in self._servers:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
            server.wait()
        # A shell's children may outlive it for a moment.
        until("the ports are free", lambda: not any(map(self._listens, self._servers.values())))
        self._servers.clear()

    def lose_power(self) -> None:
        """Leaves the network first, so that no peer is told."""
        ip(f"link delete {self._link}")
        self.daemon.kill()
        self.kill_servers()
