"""An MCP server over HTTP that knows only its own sessions, tasks and questions.

Usage: mcp_replica.py NAME PORT. Every request needs an Authorization header other than "expired".
"""

import json
import os
import queue
import sys
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NAME = sys.argv[1]
sessions, work, feeds, tools_run = {}, set(), [], []


def new_work():
    work.add(name := uuid.uuid4().hex)
    return name


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def log_message(self, *_):
        pass

    def status(self, code):
        self.send_response(code)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def begin(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Transfer-Encoding", "chunked")
        if self.id:
            self.send_header("Mcp-Session-Id", self.id)
        self.end_headers()

    def write(self, text):
        self.wfile.write(f"{len(text):x}\r\n{text}\r\n".encode())

    def event(self, **message):
        self.write(f"data: {json.dumps({'jsonrpc': '2.0', **message})}\r\n\r\n")

    def is_admitted(self):
        self.id = self.headers["Mcp-Session-Id"]
        if self.headers.get("Authorization", "expired") == "expired":
            return self.status(401)
        return self.status(404) if self.id and self.id not in sessions else True

    def listen(self, first=None):
        feeds.append(feed := queue.Queue())
        self.begin()
        if first:
            self.event(method=first)
        self.event(method="notifications/message", params={"data": f"{NAME} listens"})
        while True:
            self.event(method="notifications/message", params={"data": feed.get()})

    def do_GET(self):
        if not self.is_admitted():
            return
        if not (last := self.headers["Last-Event-ID"]):
            self.listen()
        self.begin()
        self.event(id=int(last), result={"name": NAME})
        self.write("")

    def do_DELETE(self):
        if self.is_admitted():
            del sessions[self.id]
            self.status(200)

    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if not self.is_admitted():
            return None
        method, params = message.get("method"), message.get("params", {})
        if method == "initialize":
            self.id = uuid.uuid4().hex
            sessions[self.id] = {"told": [], "replies": queue.Queue()}
        session = sessions.get(self.id, {"told": []})
        if not method:
            session["replies"].put(message)
        elif method not in ("tools/call", "ping"):
            session["told"].append(method)
        if not method or "id" not in message:
            return self.status(202)
        if method == "subscriptions/listen":
            self.listen("notifications/subscriptions/acknowledged")
        if params.get("name") == "crash":
            os._exit(1)
        self.begin()
        named = params.get("taskId") or params.get("requestState") or params.get("id")
        if named := named or params.get("message", {}).get("contextId"):
            result = {"found": named in work}
        elif method == "message/send":
            result = {"id": new_work(), "contextId": new_work(), "status": {"state": "working"}}
        else:
            result = self.tool(params.get("name"), session, message["id"])
        self.event(id=message["id"], result={"name": NAME, **result})
        return self.write("")

    def tool(self, name, session, request):
        tools_run.append(name)
        if name == "ask":
            self.event(id=0, method="elicitation/create", params={})
            return {"reply": session["replies"].get()}
        if name == "task":
            task = {"taskId": new_work(), "status": "working"}
            return {"task": task} if self.id else {"resultType": "task", **task}
        if name == "question":
            return {"resultType": "input_required", "requestState": new_work()}
        if name in ("hang", "resumable"):
            if name == "resumable":
                self.write(f"id: {request}\n")
            self.event(method="notifications/progress")
            self.write('data: {"half')
            queue.Queue().get()
        if name == "tell":
            for feed in feeds:
                feed.put(f"{NAME} tells")
        if name == "end":
            del sessions[self.id]
        return {"session": self.id, "told": session["told"], "hangs": tools_run.count("hang")}


ThreadingHTTPServer.request_queue_size = 64
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[2])), Handler).serve_forever()
