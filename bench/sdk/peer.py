"""The Python half of run.py, with the same tests and command line as main.go."""

import asyncio
import statistics
import sys
from time import perf_counter

import homing

CHUNK_BYTES = 256 << 10
LATENCY_SECONDS, THROUGHPUT_SECONDS = 0.2, 0.8


async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Echoes or discards, depending on the first byte."""
    echoes = await reader.readexactly(1) == b"e"
    while data := await reader.read(CHUNK_BYTES):
        if echoes:
            writer.write(data)
    writer.close()


async def latency(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> float:
    """Returns the median round trip of 64 bytes, in seconds."""
    writer.write(b"e")
    start, samples = perf_counter(), []
    while (sent := perf_counter()) - start < LATENCY_SECONDS:
        writer.write(bytes(64))
        await reader.readexactly(64)
        samples.append(perf_counter() - sent)
    writer.close()
    return statistics.median(samples)


async def throughput(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> float:
    """Returns the bytes per second that reach the server."""
    writer.write(b"s")
    start, sent, chunk = perf_counter(), 0, bytes(CHUNK_BYTES)
    while perf_counter() - start < THROUGHPUT_SECONDS:
        writer.write(chunk)
        await writer.drain()
        sent += CHUNK_BYTES
    writer.write_eof()
    await reader.read()
    writer.close()
    return sent / (perf_counter() - start)


async def main() -> None:
    """Serves until standard input closes, or measures once."""
    async with homing.connect() as me:
        if sys.argv[1] == "serve":
            async with me.serve("python", handle):
                print("ready", flush=True)
                await asyncio.to_thread(sys.stdin.read)
        else:
            for test in (latency, throughput):
                print(await test(*await me.open("worker", "python")))


if __name__ == "__main__":
    asyncio.run(main())
