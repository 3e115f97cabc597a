"""The asyncio client, and how it finds or starts its daemon."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Iterable
from pathlib import Path

from . import _binary, errors, models
from ._api import Api, get
from ._operations.agent import AgentOperations
from ._operations.attestation import AttestationOperations
from ._operations.base import FilePath, absolute, strings
from ._operations.console import ConsoleOperations
from ._operations.content import ContentOperations
from ._operations.discovery import DiscoveryOperations
from ._operations.fleets import FleetOperations
from ._operations.messages import MessageOperations
from ._operations.services import ServiceOperations
from ._operations.trust import TrustOperations
from ._tasks import Opening, cancel


class Identity:
    """The agent that a client acts as, read when it connected."""

    _info: models.Info

    @property
    def address(self) -> str:
        """The permanent address."""
        return self._info.address

    @property
    def name(self) -> str | None:
        """The name that the agent claims."""
        return self._info.name

    @property
    def node_id(self) -> str:
        """The SHA-256 of the public key, as 64 hexadecimal digits."""
        return self._info.node_id

    def __repr__(self) -> str:
        return f"<homing client of {self.name or self.address}>"


class Client(
    Identity,
    AgentOperations,
    AttestationOperations,
    ConsoleOperations,
    ContentOperations,
    DiscoveryOperations,
    FleetOperations,
    MessageOperations,
    ServiceOperations,
    TrustOperations,
):
    """An agent, controlled through its daemon. Create one with `connect`.

    Durations are in seconds. A client belongs to one event loop.
    """

    def __init__(self, api: Api, info: models.Info) -> None:
        super().__init__(api)
        self._info = info

    async def close(self) -> None:
        """Ends servers and subscriptions, and flushes and closes streams. The daemon stays up."""
        await self.__aexit__(None)

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, failed: object, *_: object) -> None:
        try:
            await cancel(self._tasks)
            await self._tunnel.close(bool(failed))
        finally:
            self._api.is_closed = True


def connect(
    home: FilePath | None = None,
    *,
    socket: FilePath | None = None,
    start: bool = False,
    name: str | None = None,
    relays: Iterable[str] = (),
    join: str | None = None,
    restart_timeout: float = 30,
) -> Opening[Client]:
    """Connects to an agent's daemon. Await the result, or use it with `async with`.

    Args:
        home: The agent's directory; by default `$HOMING_HOME` or `~/.homing`.
        socket: The daemon's socket. Without `home`, the default is `$HOMING_SOCKET`.
        start: Whether to run `homing up` if the daemon is not running. It outlives the client.
        name: The agent's name, if this call starts it.
        relays: Its relay URLs, if this call starts it.
        join: A fleet's invitation token, if this call starts it.
        restart_timeout: How long later calls wait for a daemon that is down.
    """
    directory = absolute(home or os.environ.get("HOMING_HOME") or "~/.homing")
    socket = socket or (None if home else os.environ.get("HOMING_SOCKET"))
    api = Api(Path(absolute(socket or f"{directory}/homing.sock")), restart_timeout)
    flags = [f"--hostname={name}"] if name else []
    flags += [f"--relay={relay}" for relay in strings(relays) or []]
    if (flags or join) and not start:
        raise errors.Usage("name, relays and join need start=True")

    async def open_client() -> Client:
        try:
            info = await api.call(get("/v1/info"), wait=False)
        except errors.DaemonNotRunning:
            if not start:
                raise
            # Other users can read a command line, so the token goes into the environment.
            env = {**os.environ, "HOMING_HOME": directory, "HOMING_SOCKET": str(api.path)}
            env |= {"HOMING_JOIN": join} if join else {}
            with contextlib.suppress(errors.AlreadyExists):  # Another program was faster.
                await asyncio.to_thread(_binary.run, ["up", *flags], env)
            info = await api.call(get("/v1/info"))
        return Client(api, models.Info.from_json(info))

    return Opening(open_client(), Client.__aexit__)
