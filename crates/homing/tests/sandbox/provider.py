"""A paid API inside isolate.sh, which streams in the formats of OpenAI and Anthropic.

`provider.py KEY...` serves TLS, and demands one of these keys.
"""

import json
import os
import ssl
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

WORDS = ["Hello", " from", " the", " model"]
Event = dict[str, Any]


def openai_events() -> Iterator[Event]:
    for word in WORDS:
        yield {"object": "chat.completion.chunk", "choices": [{"delta": {"content": word}}]}


def anthropic_events() -> Iterator[Event]:
    usage = {"input_tokens": 1, "output_tokens": len(WORDS)}
    yield {"type": "message_start", "message": {"role": "assistant", "content": [], "usage": usage}}
    yield {"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}}
    for word in WORDS:
        delta = {"type": "text_delta", "text": word}
        yield {"type": "content_block_delta", "index": 0, "delta": delta}
    yield {"type": "content_block_stop", "index": 0}
    yield {"type": "message_stop"}


class Provider(ThreadingHTTPServer):
    def __init__(self, keys: list[str]) -> None:
        super().__init__(("127.0.0.2", 443), Handler)
        self.keys = keys
        self.heads: list[str] = []
        # While this is cleared, a stream stops after its first word.
        self.flowing = threading.Event()
        self.flowing.set()
        folder = os.environ["ISOLATED"]
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(f"{folder}/cert.pem", f"{folder}/key.pem")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Provider

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.heads.append(str(self.headers))
        name, events = {
            "api.openai.com/v1/chat/completions": ("Authorization", openai_events),
            "api.anthropic.com/v1/messages": ("X-Api-Key", anthropic_events),
        }[self.headers["Host"] + self.path]
        key = ",".join(self.headers.get_all(name, [])).removeprefix("Bearer ")
        if key in self.server.keys:
            self.stream(events())
        else:
            self.refuse(key)
        self.chunk("")

    def stream(self, events: Iterator[Event]) -> None:
        self.send_response(200)
        self.begin("text/event-stream")
        for event in events:
            name = f"event: {event['type']}\n" if "type" in event else ""
            self.chunk(f"{name}data: {json.dumps(event)}\n\n")
            if WORDS[0] in str(event):
                self.server.flowing.wait()

    def refuse(self, key: str) -> None:
        """Repeats the key wherever a careless server could."""
        self.send_response(401, f"Not {key}")
        self.send_header("WWW-Authenticate", f'Bearer error="{key}"')
        self.send_header("Set-Cookie", "session=1")
        self.begin("application/json")
        for character in json.dumps({"error": {"message": f"Incorrect API key: {key}"}}):
            self.chunk(character)

    def begin(self, kind: str) -> None:
        self.send_header("Content-Type", kind)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()

    def chunk(self, text: str) -> None:
        self.wfile.write(f"{len(text):x}\r\n{text}\r\n".encode())

    def log_message(self, format: str, *args: object) -> None:
        pass


if __name__ == "__main__":
    Provider(sys.argv[1:]).serve_forever()
