"""The programs behind the worker's services, which cost next to nothing.

`servers.py web` prints its port, and answers POSTs: A2A's `SendMessage` at /a2a, and anything else
with its length. `servers.py mcp` is a server on stdio with one tool, `count`.
"""

import json
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

SCHEMA = {"type": "object", "properties": {"text": {"type": "string"}}}


def card(port: int) -> dict[str, Any]:
    """Returns the agent's card."""
    url = f"http://127.0.0.1:{port}/a2a"
    return {
        "name": "Counter",
        "description": "Counts letters",
        "version": "1",
        "capabilities": {},
        "defaultInputModes": ["text/plain"],
        "defaultOutputModes": ["text/plain"],
        "skills": [{"id": "count", "name": "Count", "description": "Counts", "tags": ["letters"]}],
        "supportedInterfaces": [
            {"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}
        ],
    }


class Web(BaseHTTPRequestHandler):
    """Serves the card, the agent and the plain endpoint."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    wbufsize = -1

    def do_GET(self) -> None:
        """Answers with the card."""
        self.answer(card(self.connection.getsockname()[1]))

    def do_POST(self) -> None:
        """Answers with the length of the body."""
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path != "/a2a":
            self.answer(len(body))
            return
        message = {"messageId": "1", "role": "ROLE_AGENT", "parts": [{"text": str(len(body))}]}
        self.answer(
            {"jsonrpc": "2.0", "id": json.loads(body)["id"], "result": {"message": message}}
        )

    def answer(self, value: object) -> None:
        """Sends a value as JSON."""
        body = json.dumps(value).encode()
        self.send_response_only(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def serve_mcp() -> None:
    """Answers requests on stdio until it ends."""
    info = {"name": "counter", "version": "1"}
    results = {
        "initialize": {
            "protocolVersion": "2025-06-18",
            "capabilities": {"tools": {}},
            "serverInfo": info,
        },
        "tools/list": {"tools": [{"name": "count", "inputSchema": SCHEMA}]},
    }
    for line in sys.stdin:
        request = json.loads(line)
        if "id" not in request:
            continue
        counted = {"content": [{"type": "text", "text": str(len(line))}]}
        result = counted if request["method"] == "tools/call" else results.get(request["method"])
        unknown = {"error": {"code": -32601, "message": "unknown method"}}
        answer = {"result": result} if result else unknown
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], **answer}), flush=True)


if __name__ == "__main__":
    if sys.argv[1] == "mcp":
        serve_mcp()
    else:
        server = ThreadingHTTPServer(("127.0.0.1", 0), Web)
        print(server.server_port, flush=True)
        server.serve_forever()
