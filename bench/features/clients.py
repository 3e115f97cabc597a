"""Bare clients of HTTP, MCP on stdio and Redis, so that no library's cost is in the figures."""

import http.client
import json
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any


class Api(http.client.HTTPConnection):
    """One connection to a daemon's local API."""

    def __init__(self, home: Path) -> None:
        super().__init__("homing")
        self._path = str(home / "homing.sock")

    def connect(self) -> None:
        """Opens the Unix socket."""
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(self._path)

    def events(self, path: str) -> Iterator[Any]:
        """Follows a stream of events."""
        self.request("GET", path)
        lines = self.getresponse()
        return (json.loads(line[5:]) for line in lines if line.startswith(b"data:"))


def post(connection: http.client.HTTPConnection, path: str, value: object) -> bytes:
    """Posts JSON, and returns the answer, which must be a success."""
    headers = {"Content-Type": "application/json", "A2A-Version": "1.0"}
    connection.request("POST", path, json.dumps(value).encode(), headers)
    response = connection.getresponse()
    body = response.read()
    assert response.status == http.client.OK and b"event: error" not in body, body
    return body


class Mcp:
    """A session with a program that speaks MCP on stdio."""

    def __init__(self, command: Sequence[str], env: Mapping[str, str]) -> None:
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, env=env, stdin=pipe, stdout=pipe)
        self._last_id = 0
        info = {"name": "bench", "version": "1"}
        hello = {"protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": info}
        self._ask("initialize", hello)
        self._send({"method": "notifications/initialized"})

    def call(self, tool: str, /, **arguments: object) -> None:
        """Calls a tool, which must succeed."""
        result = self._ask("tools/call", {"name": tool, "arguments": arguments})
        assert not result.get("isError"), result

    def _send(self, message: Mapping[str, object]) -> None:
        assert self.process.stdin
        self.process.stdin.write(json.dumps({"jsonrpc": "2.0", **message}).encode() + b"\n")
        self.process.stdin.flush()

    def _ask(self, method: str, params: object) -> Any:
        assert self.process.stdout
        self._last_id += 1
        self._send({"id": self._last_id, "method": method, "params": params})
        answers = map(json.loads, self.process.stdout)
        return next(answer for answer in answers if answer.get("id") == self._last_id)["result"]


class Redis:
    """One connection to Redis."""

    def __init__(self, path: Path) -> None:
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(str(path))
        self._file = connection.makefile("rwb")

    def __call__(self, *words: str) -> Any:
        """Runs a command."""
        parts = "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
        self._file.write(f"*{len(words)}\r\n{parts}".encode())
        self._file.flush()
        return self._read()

    def _read(self) -> Any:
        line = self._file.readline()
        kind, rest = line[:1], line[1:-2].decode()
        assert kind != b"-", rest
        if kind == b"*":
            return [self._read() for _ in range(int(rest))]
        return self._file.read(int(rest) + 2)[:-2].decode() if kind == b"$" else rest
