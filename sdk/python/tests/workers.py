"""An application for uvicorn's and gunicorn's workers, each of which serves the same service."""

import os
from collections.abc import Awaitable, Callable

import homing


async def app(
    scope: dict, receive: Callable[[], Awaitable], send: Callable[..., Awaitable]
) -> None:
    if scope["type"] == "lifespan":
        await receive()
        async with homing.connect() as me, me.serve_asgi("workers", answer):
            os.write(1, b"serving\n")
            await send({"type": "lifespan.startup.complete"})
            await receive()
        await send({"type": "lifespan.shutdown.complete"})


async def answer(scope: dict, _: object, send: Callable[..., Awaitable]) -> None:
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"%d" % os.getpid()})
