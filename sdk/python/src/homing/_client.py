"""The asyncio client, and how it finds or starts its daemon."""

import asyncio
import os
from collections.abc import Iterable
from typing import Any, Self

from . import errors, models
from ._api import Api, get
from ._launch import Launch
from ._operations.agent import AgentOperations
from ._operations.attestation import AttestationOperations
from ._operations.base import FilePath, absolute, strings
from ._operations.calls import CallOperations
from ._operations.console import ConsoleOperations
from ._operations.content import ContentOperations
from ._operations.discovery import DiscoveryOperations
from ._operations.fleets import FleetOperations
from ._operations.keys import KeyOperations
from ._operations.messages import MessageOperations
from ._operations.services import ServiceOperations
from ._operations.tools import ToolOperations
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
    CallOperations,
    ConsoleOperations,
    ContentOperations,
    DiscoveryOperations,
    FleetOperations,
    MessageOperations,
    ServiceOperations,
    ToolOperations,
    TrustOperations,
    KeyOperations,
):
    """An agent, controlled through its daemon. Create one with `connect`.

    Durations are in seconds. A client belongs to one event loop in each process: a forked child
    may use it, but has no part in the parent's streams, servers and subscriptions.
    """

    def __init__(self, api: Api, info: models.Info) -> None:
        super().__init__(api)
        self._info = info

    async def close(self) -> None:
        """Closes servers gracefully, then subscriptions and streams. The daemon stays up."""
        await self.__aexit__(None)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, failed: object, *_: object) -> None:
        is_orderly = False
        try:
            await self._servers.close()
            is_orderly = not failed
        finally:
            try:
                await cancel(self._tasks)
                await self._tunnel.close(failed=not is_orderly)
            finally:
                self._api.is_closed = True


def expect_async(me: Client) -> Client:
    """Refuses the blocking client where a library needs asyncio."""
    if not isinstance(me, Client):
        raise errors.Usage("this needs the asyncio client", hint="use homing.connect()")
    return me


def connect(
    home: FilePath | None = None,
    *,
    socket: FilePath | None = None,
    start: bool = False,
    name: str | None = None,
    relays: Iterable[str] = (),
    join: FilePath | None = None,
    restart_timeout: float = 30,
    identity: FilePath | None = None,
    peers: Iterable[str] = (),
    listen: str | None = None,
    ephemeral: bool = False,
) -> Opening[Client]:
    """Connects to an agent's daemon. Await the result, or use it with `async with`.

    The arguments that describe the agent need `start`. A running daemon applies `join` and `peers`,
    and raises `AlreadyExists` if it differs in any of the others.

    Args:
        home: The agent's directory; by default `$HOMING_HOME` or `~/.homing`.
        socket: The daemon's socket. Without `home`, the default is `$HOMING_SOCKET`.
        start: Whether to run `homing up`. The daemon outlives the program, unless it is ephemeral.
        name: The agent's name.
        relays: Its relay URLs.
        join: A fleet's invitation token, or a file that contains it.
        restart_timeout: How long later calls wait for a daemon that is down.
        identity: The agent's key file, which must exist.
        peers: Tickets or addresses to join the network through.
        listen: The UDP address, as `IP:PORT`.
        ephemeral: Whether the daemon stops when this process ends, and then disappears from its
            fleet. A temporary home takes the place of `~/.homing`; repeating the call finds it.
    """
    socket = socket or (None if home else os.environ.get("HOMING_SOCKET"))
    home = home or os.environ.get("HOMING_HOME")
    launch = Launch(
        home=absolute(home) if home else None,
        socket=absolute(socket) if socket else None,
        name=name,
        relays=strings(relays) or [],
        peers=strings(peers) or [],
        join=None if join is None else os.path.expanduser(join),
        identity=None if identity is None else absolute(identity),
        listen=listen,
        ephemeral=ephemeral,
    )
    if launch.has_options and not start:
        raise errors.Usage(
            "name, relays, join, identity, peers, listen and ephemeral need start=True"
        )
    api = Api(launch.socket_path, restart_timeout)

    async def find_or_start() -> Any:
        if not launch.has_options:
            try:
                return await api.call(get("/v1/info"), wait=False)
            except errors.DaemonNotRunning:
                if not start:
                    raise
        await asyncio.to_thread(launch.run)
        return await api.call(get("/v1/info"))

    async def open_client() -> Client:
        return Client(api, models.Info.from_json(await find_or_start()))

    return Opening(open_client(), Client.__aexit__)
