"""Holds many streams open at once: `crowd.py SERVICE STREAMS SOFT-FILE-LIMIT HARD-FILE-LIMIT`."""

import asyncio
import resource
import sys

import homing

STREAMS, *FILE_LIMITS = map(int, sys.argv[2:])
OPENS_MAX = 50


async def main(service: str) -> None:
    slots = asyncio.Semaphore(OPENS_MAX)

    async def start() -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        async with slots:
            reader, writer = await me.open("worker", service, timeout=60)
            writer.write(b"\n")
            await reader.readline()
            return reader, writer

    async def finish(
        number: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> bool:
        writer.write(b"%d" % number)
        writer.write_eof()
        return await reader.read() == b"%d" % number

    async with homing.connect() as me:
        streams = await asyncio.gather(*(start() for _ in range(STREAMS)))
        print(sum(await asyncio.gather(*(finish(n, *pair) for n, pair in enumerate(streams)))))


resource.setrlimit(resource.RLIMIT_NOFILE, FILE_LIMITS)
asyncio.run(main(sys.argv[1]))
