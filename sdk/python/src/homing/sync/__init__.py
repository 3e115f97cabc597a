"""The SDK without asyncio: the same names, as blocking calls that any thread may make.

with homing.sync.connect() as me:
    me.send("worker", {"status": "ready"})
"""

from .. import errors
from ..errors import *  # noqa: F403
from ._client import Client, connect
from ._handles import Message, Server, Stream, StreamReader, StreamWriter, Subscription

__all__ = [
    "Client",
    "Message",
    "Server",
    "Stream",
    "StreamReader",
    "StreamWriter",
    "Subscription",
    "connect",
]
__all__ += errors.__all__
