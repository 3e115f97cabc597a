"""Receives push notifications on port 8080, and adds each to `pushed.jsonl`."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        task = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with Path("pushed.jsonl").open("a") as file:
            print(json.dumps(task), file=file)
        self.send_response(204)
        self.end_headers()


HTTPServer(("127.0.0.1", 8080), Handler).serve_forever()
