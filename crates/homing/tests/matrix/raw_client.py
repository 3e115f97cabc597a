"""An MCP client that shows every message as it arrives, over stdio or HTTP."""

import asyncio
import itertools
import json
from typing import Any
from urllib.parse import urlsplit

from processes import WAIT_LIMIT_SECONDS, attempts, start

CAPABILITIES: dict[str, Any] = {"elicitation": {"form": {}, "url": {}}, "sampling": {}}
ANSWERS = {
    "elicitation/create": {"action": "accept", "content": {"name": "Ada", "interpretation": "a"}},
    "sampling/createMessage": {
        "role": "assistant",
        "model": "scripted",
        "content": {"type": "text", "text": "hello"},
    },
}


class RawClient:
    def __init__(self, address: str | list[str]) -> None:
        self.address = address
        self.heard: list[Any] = []
        self.pending: dict[int, asyncio.Future[Any]] = {}
        self.ids = itertools.count()
        self.readers: list[asyncio.Task[None]] = []
        self.sockets: list[asyncio.StreamWriter] = []
        self.session = ""

    async def connect(self) -> RawClient:
        if isinstance(self.address, list):
            self.process = await start("clients", self.address)
            assert self.process.stdout
            self.readers.append(asyncio.create_task(self.read(self.process.stdout)))
        about = {"name": "raw", "version": "1"}
        self.greeting = await self.ask(
            "initialize", protocolVersion="2025-11-25", capabilities=CAPABILITIES, clientInfo=about
        )
        await self.send(method="notifications/initialized")
        if self.session:
            await self.http("GET")
        return self

    def die(self) -> None:
        """Closes everything without a word, as the system does for a killed program."""
        for socket in self.sockets:
            socket.transport.abort()
        if isinstance(self.address, list):
            transport = vars(self.process)["_transport"]
            for pipe in (0, 1):
                transport.get_pipe_transport(pipe).close()

    async def http(self, method: str, body: str = "") -> None:
        url = urlsplit(str(self.address))
        reader, writer = await asyncio.open_connection(url.hostname, url.port)
        self.sockets.append(writer)
        writer.write(
            f"{method} {url.path}?{url.query} HTTP/1.0\r\nhost: {url.netloc}\r\n{self.session}"
            "accept: application/json, text/event-stream\r\ncontent-type: application/json\r\n"
            f"content-length: {len(body)}\r\n\r\n{body}".encode()
        )
        for line in (await reader.readuntil(b"\r\n\r\n")).decode().splitlines(keepends=True):
            if line.lower().startswith("mcp-session-id"):
                self.session = line
        self.readers.append(asyncio.create_task(self.read(reader)))

    async def send(self, **message: Any) -> None:
        line = json.dumps({"jsonrpc": "2.0", **message})
        if isinstance(self.address, str):
            return await self.http("POST", line)
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())

    async def read(self, reader: asyncio.StreamReader) -> None:
        async for line in reader:
            text = line.removeprefix(b"data:").strip()
            if not text.startswith(b"{"):
                continue
            message = json.loads(text)
            if "method" not in message:
                self.pending.pop(message["id"]).set_result(message)
                continue
            self.heard.append(message)
            if "id" in message:
                await self.send(id=message["id"], result=ANSWERS[message["method"]])

    async def ask(self, method: str, /, **params: Any) -> Any:
        """Returns the result, or else the error."""
        number = next(self.ids)
        waiting = self.pending[number] = asyncio.get_running_loop().create_future()
        await self.send(id=number, method=method, params=params)
        response = await asyncio.wait_for(waiting, WAIT_LIMIT_SECONDS)
        return response.get("result", response.get("error"))

    async def call(self, name: str, /, **arguments: Any) -> Any:
        return await self.ask("tools/call", name=name, arguments=arguments)

    def received(self, method: str) -> list[Any]:
        return [message.get("params") for message in self.heard if message["method"] == method]

    async def until_received(self, method: str) -> Any:
        async for _ in attempts(f"the client receives {method}"):
            if found := self.received(method):
                return found[0]

    async def name_of(self, name: str, kind: str = "tools") -> Any:
        """Waits until a tool or prompt is listed, and returns its name with any prefix."""
        async for _ in attempts(f"{name} is listed"):
            for listed in (await self.ask(f"{kind}/list"))[kind]:
                if listed["name"].split("_")[-1] == name:
                    return listed["name"]
