"""Reach agents at permanent addresses.

    async with homing.connect() as me:
        reader, writer = await me.open("worker", "echo")

`homing.sync` has the same names without asyncio, `homing.mcp` and `homing.a2a` connect those SDKs,
and `homing.testing` starts agents for tests.
"""

from . import errors, models, sync, testing
from ._binary import find_binary
from ._client import Client, connect
from ._feed import Subscription
from ._limits import Limits
from ._operations.base import Peer
from ._operations.messages import Message
from ._server import Server
from ._streams import StreamWriter
from .errors import *  # noqa: F403

__version__ = "0.6.0"
__all__ = [
    "Client",
    "Limits",
    "Message",
    "Peer",
    "Server",
    "StreamWriter",
    "Subscription",
    "connect",
    "errors",
    "find_binary",
    "models",
    "sync",
    "testing",
]
__all__ += errors.__all__
