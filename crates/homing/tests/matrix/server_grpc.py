"""A gRPC service with a unary call, a server stream and a bidirectional stream."""

from collections.abc import AsyncIterator

import grpc

from marks import record_run, released


async def plain(call: bytes, _context: object) -> bytes:
    record_run(call.decode())
    return call


async def progress(call: bytes, _context: object) -> AsyncIterator[bytes]:
    record_run(call.decode())
    yield b"working"
    await released(call.decode())
    yield call


async def question(messages: AsyncIterator[bytes], _context: object) -> AsyncIterator[bytes]:
    record_run((await anext(messages)).decode())
    yield b"which call is this?"
    yield await anext(messages)


def server() -> grpc.aio.Server:
    methods: dict[str, grpc.RpcMethodHandler[bytes, bytes]] = {
        "plain": grpc.unary_unary_rpc_method_handler(plain),
        "secret": grpc.unary_unary_rpc_method_handler(plain),
        "progress": grpc.unary_stream_rpc_method_handler(progress),
        "question": grpc.stream_stream_rpc_method_handler(question),
    }
    return grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Work", methods)])
