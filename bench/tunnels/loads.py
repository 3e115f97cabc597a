"""The loads of `calls.py` that `wrk` cannot make. They run inside the namespaces."""

import asyncio
import json
import sys
from contextlib import suppress

EVENTS, MODEL = 5004, 5005
PACED_CALLS, PACED_PER_SECOND = 80, 20
STREAMS, TOKENS, TOKENS_PER_SECOND = 100, 100, 40
THINKING_CLIENTS, THINKING_CALLS, THINKING_SECONDS = 20, 10, 0.3
ANSWER = '{"jsonrpc":"2.0","id":1,"result":{"content":[]}}'
HEADERS = {
    "Content-Type": "application/json",
    "Accept": "application/json, text/event-stream",
    "MCP-Protocol-Version": "2025-06-18",
}


def tool_call(size: int) -> str:
    """Returns a call of the tool `add` whose argument has `size` bytes."""
    params = {"name": "add", "arguments": {"text": "word " * (size // 5)}}
    return json.dumps({"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params})


def post(port: int, path: str, body: str) -> bytes:
    fields = {**HEADERS, "Host": f"127.0.0.1:{port}", "Content-Length": len(body)}
    head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
    return f"POST {path} HTTP/1.1\r\n{head}\r\n{body}".encode()


async def paced(port: int, path: str) -> int:
    """Calls at an agent's pace on one connection, and returns the number of calls."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for _ in range(PACED_CALLS):
        writer.write(post(port, path, tool_call(100)))
        await reader.readuntil(ANSWER.encode())
        await asyncio.sleep(1 / PACED_PER_SECOND)
    writer.close()
    return PACED_CALLS


async def thinking(port: int, path: str) -> int:
    """Has several clients call a server that takes as long as a model, and counts the calls."""

    async def call(number: int) -> None:
        await asyncio.sleep(THINKING_SECONDS * number / THINKING_CLIENTS)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        for _ in range(THINKING_CALLS):
            writer.write(post(port, path, tool_call(100)))
            await reader.readuntil(ANSWER.encode())
        writer.close()

    await asyncio.gather(*map(call, range(THINKING_CLIENTS)))
    return THINKING_CLIENTS * THINKING_CALLS


async def tokens(port: int, path: str) -> int:
    """Reads many answers of a model at once, and returns the number of tokens."""

    async def read_answer(number: int) -> None:
        await asyncio.sleep(number / STREAMS / 3)
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writer.write(post(port, path, "{}"))
        for _ in range(TOKENS):
            await reader.readuntil(b"}\n\n")
        await reader.readuntil(b"0\r\n\r\n")
        writer.close()

    await asyncio.gather(*map(read_answer, range(STREAMS)))
    return STREAMS * TOKENS


async def write_answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    try:
        await reader.readuntil(b"\r\n\r\n{}")
    except asyncio.IncompleteReadError, ConnectionError:
        return writer.close()  # A health check.
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n")
    writer.write(b"Transfer-Encoding: chunked\r\nConnection: close\r\n\r\n")
    event = f"data: {json.dumps({'text': 'x' * 170})}\n\n"
    for _ in range(TOKENS):
        writer.write(f"{len(event):x}\r\n{event}\r\n".encode())
        await asyncio.sleep(1 / TOKENS_PER_SECOND)
    writer.write(b"0\r\n\r\n")
    return writer.close()


async def think(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    head = f"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {len(ANSWER)}"
    with suppress(asyncio.IncompleteReadError, ConnectionError):
        while await reader.readuntil(tool_call(100).encode()):
            await asyncio.sleep(THINKING_SECONDS)
            writer.write(f"{head}\r\n\r\n{ANSWER}".encode())
    writer.close()


async def main(load: str, *args: str) -> None:
    if load == "serve":
        server = await asyncio.start_server(write_answer, "127.0.0.1", EVENTS, backlog=512)
        async with await asyncio.start_server(think, "127.0.0.1", MODEL):
            await server.serve_forever()
    run = {"paced": paced, "thinking": thinking, "tokens": tokens}[load]
    print(await asyncio.wait_for(run(int(args[0]), args[1]), 60))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
