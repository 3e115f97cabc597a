"""An HTTP proxy that gives the entry's tools and prompts the names that their server has.

The conformance suite calls them by fixed names. Everything else passes as it is, and is logged.
"""

import re
import threading
from contextlib import closing, suppress
from http.client import HTTPConnection, IncompleteRead
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

from processes import open_log

SUITE_NAME = r"(?=test_|json_schema_)"
FRAMING = ("connection", "content-length", "transfer-encoding")


class Renaming(ThreadingHTTPServer):
    """Serves the entry at `url`, whose names begin with `prefix`, on loopback."""

    def __init__(self, url: str, prefix: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.entry = urlsplit(url)
        self.prefix = prefix
        self.address = f"127.0.0.1:{self.server_port}"
        self.url = f"http://{self.address}/mcp"
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    server: Renaming

    def forward(self) -> None:
        entry, prefix = self.server.entry, self.server.prefix
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        body = re.sub(f'(?<="name":"){SUITE_NAME}', prefix, body)
        headers = {"Connection": "close"}
        for name, value in self.headers.items():
            if name.lower() == "mcp-name":
                headers[name] = re.sub(f"^{SUITE_NAME}", prefix, value)
            elif name.lower() not in FRAMING:
                headers[name] = value.replace(self.server.address, entry.netloc)
        self.log_message("> %s %s %s", self.command, headers, body)
        # The suite leaves event streams without reading them to the end.
        with closing(HTTPConnection(entry.netloc)) as to, suppress(ConnectionError, IncompleteRead):
            to.request(self.command, f"{entry.path}?{entry.query}", body.encode(), headers)
            response = to.getresponse()
            self.send_response(response.status)
            for name, value in response.getheaders():
                if name.lower() not in FRAMING:
                    self.send_header(name, value)
            self.end_headers()
            for line in response:
                self.log_message("< %s", line.decode().rstrip())
                self.wfile.write(line.replace(prefix.encode(), b""))

    def do_POST(self) -> None:
        self.forward()

    def do_GET(self) -> None:
        self.forward()

    def do_DELETE(self) -> None:
        self.forward()

    def log_message(self, format: str, *args: object) -> None:
        with open_log("renaming") as log:
            print(format % args, file=log)
