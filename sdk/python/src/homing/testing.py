"""Real agents on loopback, for tests.

with Mesh(names=["planner", "worker"]) as mesh:
    async with mesh["planner"].connect() as me: ...
"""

import asyncio
import atexit
import contextlib
import itertools
import json
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from . import _binary, _client, _harness, errors, models, sync
from ._descriptors import temporary_directory
from ._operations.base import strings
from ._tasks import Opening, backoff

__all__ = ["Agent", "Mesh"]

AGENTS = 2
WAIT_SECONDS = 60
AGENT_SETTINGS = {"listen": "127.0.0.1:0", "gateway.listen": "127.0.0.1:0"}
RELAY_SETTINGS = {
    "listen": "127.0.0.1:0",
    "gateway.enabled": False,
    "relay.enabled": True,
    "relay.listen": "127.0.0.1:0",
    "relay.hostname": "127.0.0.1",
    "relay.quic_port": 0,
}


class Agent:
    """One daemon of a mesh. Its methods block, so they also pause a running event loop."""

    name: str
    home: Path
    address: str
    node_id: str

    def __init__(self, name: str, home: Path, settings: Mapping[str, object]) -> None:
        self.name, self.home = name, home
        self._process: subprocess.Popen[bytes] | None = None
        lines = [f"{key} = {json.dumps(value, default=str)}\n" for key, value in settings.items()]
        (home / "config.toml").write_text("".join(lines))

    @property
    def env(self) -> dict[str, str]:
        """The environment for a subprocess that acts as this agent."""
        return _harness.environment(self.home) | {"HOMING_BIN": str(_binary.find_binary())}

    def connect(self) -> Opening[_client.Client]:
        """Returns an asyncio client. For a blocking one, use `homing.sync.connect(agent.home)`."""
        return _client.connect(self.home)

    def run(self, *arguments: str) -> Any:
        """Runs `homing --json ARGUMENTS` as this agent, and returns its last JSON value."""
        output, value = _binary.run(arguments, self.env), None
        while output := output.lstrip():
            value, end = json.JSONDecoder().raw_decode(output)
            output = output[end:]
        return value

    def start(self) -> None:
        """Starts the daemon if it is stopped, and waits until it is online."""
        daemon = _harness.Daemon(_binary.find_binary(), self.home, self.env)
        if not self._process or self._process.poll() is not None:
            daemon.log.write_bytes(b"")
            self._process = daemon.spawn("--json", "daemon", "run")

        def online() -> models.Info | None:
            if self._process and (status := self._process.poll()) is not None:
                raise _binary.failure(daemon.log.read_text(errors="replace"), status)
            with sync.connect(self.home, restart_timeout=0) as me:
                info = me.info()
            return info if info.online and info.ticket else None

        self._info = _wait(online, f"{self.name} to start")
        self.address, self.node_id = self._info.address, self._info.node_id

    def stop(self) -> None:
        """Stops the daemon gracefully. Running requests get three seconds to finish."""
        if self._process:
            # A second signal ends the wait for running requests.
            for seconds in (3, WAIT_SECONDS):
                self._process.terminate()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    self._process.wait(seconds)
        self.kill()

    def kill(self) -> None:
        """Kills the daemon, as a crash would."""
        if self._process:
            self._process.kill()
            self._process.wait()
        # `homing up` or `homing restart` may have started another daemon in this home.
        with contextlib.suppress(errors.Error), sync.connect(self.home, restart_timeout=0):
            self.run("down")

    def restart(self) -> None:
        """Stops the daemon and starts it again."""
        self.stop()
        self.start()

    def move(self) -> None:
        """Restarts the agent in another home directory, as if on another machine."""
        self.stop()
        self.home = self.home.replace(tempfile.mkdtemp(dir=self.home.parent))
        self.start()


class Mesh:
    """A relay and agents in a temporary directory. Use it with `with` or `async with`.

    Index it by position or name, or iterate over it, to get the agents.

    Args:
        n: The number of agents, which are named `agent-0`, `agent-1` and so on.
        names: The names of the agents, instead of `n`.
        trust: Whether all of them trust each other.
        settings: Configuration for each agent, such as `{"dht.enabled": False}`.
    """

    relay: str
    """The URL of the relay."""

    def __init__(
        self,
        n: int = AGENTS,
        *,
        names: Sequence[str] = (),
        trust: bool = True,
        settings: Mapping[str, object] | None = None,
    ) -> None:
        self._names = strings(names) or [f"agent-{index}" for index in range(n)]
        if n not in (AGENTS, len(self._names)):
            raise errors.Usage(f"n is {n}, but there are {len(self._names)} names")
        self._pid = os.getpid()
        self._is_trusting, self._settings = trust, settings or {}
        self._agents: dict[str, Agent] = {}
        self._cleanup = contextlib.ExitStack()

    def start(self) -> None:
        """Starts the daemons and waits until they are ready."""
        atexit.register(self.close)
        try:
            self._directory = tempfile.mkdtemp(prefix="homing-", dir=temporary_directory())
            self._cleanup.callback(shutil.rmtree, self._directory, ignore_errors=True)
            served = self._launch("the relay", RELAY_SETTINGS)._info.serving_relay
            assert served, "the relay role is enabled"
            self.relay = served.relay
            for name in self._names:
                self.add(name)
            if self._is_trusting:
                for pair in itertools.combinations(self, 2):
                    self.trust(*pair)
        except BaseException:
            self.close()
            raise

    def add(self, name: str, settings: Mapping[str, object] | None = None) -> Agent:
        """Starts another agent, which trusts nobody."""
        if name in self._agents:
            raise errors.AlreadyExists(f"the mesh already has an agent named {name}")
        defaults = {"name": name, "relays": [self.relay], **AGENT_SETTINGS, **self._settings}
        self._agents[name] = self._launch(name, {**defaults, **(settings or {})})
        return self._agents[name]

    def trust(self, first: Agent, second: Agent) -> None:
        """Establishes mutual trust, and waits until each agent reaches the other by name."""
        with sync.connect(first.home) as one, sync.connect(second.home) as other:
            what = f"trust between {first.name} and {second.name}"
            _wait(lambda: one.handshake(second), what)
            _wait(lambda: other.handshake(first), what)
            _wait(lambda: one.ping(second.name) and other.ping(first.name), what)

    def close(self) -> None:
        """Kills the daemons and deletes their files. In a forked child, it does nothing."""
        if self._pid != os.getpid():
            return
        atexit.unregister(self.close)
        self._agents.clear()
        self._cleanup.close()

    def __getitem__(self, key: int | str) -> Agent:
        return self._agents[key] if isinstance(key, str) else list(self)[key]

    def __iter__(self) -> Iterator[Agent]:
        return iter(list(self._agents.values()))

    def __len__(self) -> int:
        return len(self._agents)

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return await asyncio.to_thread(self.__enter__)

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def _launch(self, name: str, settings: Mapping[str, object]) -> Agent:
        agent = Agent(name, Path(tempfile.mkdtemp(dir=self._directory)), settings)
        self._cleanup.callback(agent.kill)
        agent.start()
        return agent


def _wait[T](check: Callable[[], T | None], what: str) -> T:
    deadline, delays, why = time.monotonic() + WAIT_SECONDS, backoff(), None
    while time.monotonic() < deadline:
        try:
            if (result := check()) is not None:
                return result
        except errors.Error as error:
            if not error.retryable and error.code not in ("not_found", "peer_not_trusted"):
                raise
            why = str(error)
        time.sleep(next(delays))
    raise errors.Timeout(f"timed out waiting for {what}", why=why)
