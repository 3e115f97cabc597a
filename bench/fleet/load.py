"""The web servers and clients of `cargo xtask bench fleet`, in any number of network namespaces.

Each line of input is `[COMMAND, ARGUMENT]` in JSON, and gets one line in answer. One thread does
all the work, because it shares the processors with the daemons that are measured.
"""

import asyncio
import ctypes
import errno
import gc
import json
import re
import resource
import socket
import sys
import time
from typing import Any

GATEWAY = ("127.0.0.1", 7420)
LIBC = ctypes.CDLL(None, use_errno=True)
LENGTH = re.compile(rb"(?i)\ncontent-length: *(\d+)")
CODE = re.compile(rb'"code": *"(\w+)"')
# The requests for /hold that wait for `release`.
held: list[Server] = []
is_released = False


def socket_in(namespace: str) -> socket.socket:
    with open(namespace, "rb", buffering=0) as file:
        if LIBC.setns(file.fileno(), 0):
            sys.exit(f"entering {namespace} failed with error {ctypes.get_errno()}")
    made = socket.socket(proto=socket.IPPROTO_TCP)
    made.setblocking(False)
    return made


class Connection(asyncio.Protocol):
    """Reads HTTP/1.1 messages that have a length and are not pipelined."""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        self.unread = b""

    def data_received(self, data: bytes) -> None:
        self.unread += data
        head, gap, body = self.unread.partition(b"\r\n\r\n")
        length = LENGTH.search(head)
        if gap and len(body) >= (int(length[1]) if length else 0):
            self.unread = b""
            self.on_message(head, body)

    def on_message(self, head: bytes, body: bytes) -> None:
        raise NotImplementedError


class Server(Connection):
    """Answers /SECONDS after that time and /hold on release. A failing one answers at once."""

    def __init__(self, name: str, status: int) -> None:
        self.status = status
        self.response = f"HTTP/1.1 {status} -\r\ncontent-length: {len(name)}\r\n\r\n{name}".encode()

    def on_message(self, head: bytes, body: bytes) -> None:
        path = head.split(b" ", 2)[1][1:]
        if path == b"hold" and not is_released:
            held.append(self)
        elif path[:1].isdigit() and self.status == 200:
            asyncio.get_running_loop().call_later(float(path), self.answer)
        else:
            self.answer()

    def answer(self) -> None:
        self.transport.write(self.response)


class Client(Connection):
    """Sends requests to a gateway, and repeats none."""

    result: asyncio.Future[dict[str, str]] | None = None

    async def post(self, path: str, patience: float) -> dict[str, str]:
        loop = asyncio.get_running_loop()
        self.result = loop.create_future()
        head = f"POST {path} HTTP/1.1\r\nhost: {GATEWAY[0]}:{GATEWAY[1]}\r\ncontent-length: 2"
        self.transport.write(f"{head}\r\n\r\n{{}}".encode())
        timer = loop.call_later(patience, self.fail, "no answer")
        result = await self.result
        timer.cancel()
        return result

    def on_message(self, head: bytes, body: bytes) -> None:
        status = head[9:12].decode()
        if status == "200":
            self.finish(server=body.decode())
        else:
            code = CODE.search(body)
            self.finish(error=f"{status} {code[1].decode()}" if code else status)
        if b"\nconnection: close" in head.lower():
            self.transport.close()

    def connection_lost(self, error: Exception | None) -> None:
        self.fail("connection closed")

    def fail(self, error: str) -> None:
        self.finish(error=error)
        self.transport.close()

    def finish(self, **result: str) -> None:
        if self.result and not self.result.done():
            self.result.set_result(result)


async def connect(namespace: str) -> Client:
    loop = asyncio.get_running_loop()
    made = socket_in(namespace)
    await loop.sock_connect(made, GATEWAY)
    return (await loop.create_connection(Client, sock=made))[1]


async def follow(plan: dict[str, Any]) -> list[dict[str, Any]]:
    """Makes the calls of one client, as `Plan` in load.rs describes them."""
    calls: list[dict[str, Any]] = []
    client = None
    end = time.time() + plan["delay"] + plan["patience"]
    while len(calls) < plan["calls"] and time.time() < end:
        await asyncio.sleep(plan["pause"] if calls else plan["delay"])
        began = time.time()
        try:
            if not client or client.transport.is_closing():
                client = await connect(plan["namespace"])
            result = await client.post(plan["path"], plan["patience"])
        except OSError as error:
            result = {"error": errno.errorcode[error.errno]}
        calls.append({"began": began, "ended": time.time(), **result})
    if client:
        client.transport.close()
    return calls


async def obey(command: str, argument: Any) -> object:
    global is_released
    if command == "call":
        return [call for calls in await asyncio.gather(*map(follow, argument)) for call in calls]
    if command == "serve":
        listener = socket_in(argument["namespace"])
        listener.bind(("127.0.0.1", argument["port"]))
        await asyncio.get_running_loop().create_server(
            lambda: Server(argument["name"], argument["status"]), sock=listener, backlog=4096
        )
    elif command == "release":
        is_released = True
        while held:
            held.pop().answer()
    elif command == "held":
        return sum(not server.transport.is_closing() for server in held)
    return None


async def main() -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        print(json.dumps(await obey(*json.loads(line))), flush=True)


if __name__ == "__main__":
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    # A collection among thousands of connections would pause them all.
    gc.disable()
    asyncio.run(main())
