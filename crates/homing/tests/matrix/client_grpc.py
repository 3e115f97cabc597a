"""Calls the gRPC service on one channel, without a retry policy."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from urllib.parse import urlsplit

import grpc

from marks import record_begun, released


async def ask_and_answer(call: str) -> AsyncIterator[str]:
    yield call
    await released(call)
    yield call


async def call_method(channel: grpc.aio.Channel, kind: str, call: str) -> str:
    method = (f"/Work/{kind}", str.encode, bytes.decode)
    if kind == "progress":
        replies = aiter(channel.unary_stream(*method)(call))
    elif kind == "question":
        replies = aiter(channel.stream_stream(*method)(ask_and_answer(call)))
    else:
        return await channel.unary_unary(*method)(call)
    await anext(replies)
    record_begun(call)
    return "".join([reply async for reply in replies])


@asynccontextmanager
async def connect(url: str) -> AsyncIterator[Callable[[str, str], Awaitable[str]]]:
    async with grpc.aio.insecure_channel(f"{urlsplit(url).hostname}:80") as channel:
        yield partial(call_method, channel)
