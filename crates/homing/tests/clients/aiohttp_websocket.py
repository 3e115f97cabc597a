import asyncio
import sys

import aiohttp


async def main() -> None:
    async with aiohttp.ClientSession(trust_env=True) as session, session.ws_connect(sys.argv[1]) as socket:
        for _ in range(2):
            await socket.send_str("hello")
            print(await socket.receive_str())


asyncio.run(main())
