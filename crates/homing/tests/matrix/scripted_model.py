"""A model that makes the tool calls that it is given, in the APIs of OpenAI, Anthropic and Google.

It calls only tools that the assistant has offered it, under the name that they were offered by.
"""

import json
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from processes import open_log

Json = dict[str, Any]
# Claude Code offers a server's tool once this search has found it. It begins before its servers
# have connected, so the first searches may find nothing.
SEARCH = "ToolSearch"
SEARCHES_MAX = 60


@dataclass
class Step:
    tool: str
    """How the tool's name ends."""
    arguments: Json
    before: Callable[[], object] = lambda: None


@dataclass
class Call:
    id: str
    tool: Json
    arguments: Json


class OpenAI:
    def tools(self, request: Json) -> Iterator[Json]:
        for tool in request.get("tools", []):
            for inner in tool.get("tools", []):
                yield {"name": inner["name"], "namespace": tool["name"]}
            yield {"name": tool.get("name", "")}

    def results(self, request: Json) -> list[Json]:
        return [item for item in request["input"] if item.get("type") == "function_call_output"]

    def events(self, call: Call | None) -> Iterator[Json]:
        text = {"type": "output_text", "text": "done"}
        item: Json = {"type": "message", "role": "assistant", "content": [text]}
        if call:
            item = {"type": "function_call", "call_id": call.id, **call.tool}
            item["arguments"] = json.dumps(call.arguments)
        yield {"type": "response.output_item.done", "item": item}
        yield {"type": "response.completed", "response": {"id": "response"}}


class Anthropic:
    def tools(self, request: Json) -> Iterator[Json]:
        return ({"name": tool["name"]} for tool in request.get("tools", []))

    def results(self, request: Json) -> list[Json]:
        contents = [it["content"] for it in request["messages"] if isinstance(it["content"], list)]
        return [part for parts in contents for part in parts if part["type"] == "tool_result"]

    def events(self, call: Call | None) -> Iterator[Json]:
        block: Json = {"type": "text", "text": ""}
        delta = {"type": "text_delta", "text": "done"}
        if call:
            block = {"type": "tool_use", "id": call.id, "input": {}, **call.tool}
            delta = {"type": "input_json_delta", "partial_json": json.dumps(call.arguments)}
        usage = {"input_tokens": 1, "output_tokens": 1}
        message = {"role": "assistant", "model": "scripted", "content": [], "usage": usage}
        yield {"type": "message_start", "message": {"id": call.id if call else "last", **message}}
        yield {"type": "content_block_start", "index": 0, "content_block": block}
        yield {"type": "content_block_delta", "index": 0, "delta": delta}
        yield {"type": "content_block_stop", "index": 0}
        reason = "tool_use" if call else "end_turn"
        yield {"type": "message_delta", "delta": {"stop_reason": reason}, "usage": usage}
        yield {"type": "message_stop"}


class Google:
    def tools(self, request: Json) -> Iterator[Json]:
        for group in request.get("tools", []):
            yield from ({"name": tool["name"]} for tool in group.get("functionDeclarations", []))

    def results(self, request: Json) -> list[Json]:
        return [it for it in request["contents"] if "functionResponse" in it["parts"][0]]

    def events(self, call: Call | None) -> Iterator[Json]:
        part: Json = {"text": "done"}
        if call:
            part = {"functionCall": {"args": call.arguments, **call.tool}}
        content = {"role": "model", "parts": [part]}
        yield {"candidates": [{"content": content, "finishReason": "STOP"}]}


Api = OpenAI | Anthropic | Google
ENDPOINTS: dict[str, Api] = {
    "/responses": OpenAI(),
    "/messages": Anthropic(),
    ":streamGenerateContent": Google(),
}


class Model(ThreadingHTTPServer):
    """Serves one conversation on loopback."""

    def __init__(self, steps: list[Step]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.steps = steps
        self.offered: list[str] = []
        self.results: list[str] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def next_call(self, api: Api, request: Json) -> Call | None:
        tools = list(api.tools(request))
        # Assistants also ask for titles and summaries.
        if not tools:
            return None
        self.offered = [tool["name"] for tool in tools]
        results = [json.dumps(result) for result in api.results(request)]
        self.results = [result for result in results if SEARCH not in result]
        if len(self.results) >= len(self.steps):
            return None
        step = self.steps[len(self.results)]
        if tool := next((tool for tool in tools if tool["name"].endswith(step.tool)), None):
            step.before()
            return Call(f"call_{len(results)}", tool, step.arguments)
        if SEARCH in self.offered and len(results) < SEARCHES_MAX:
            time.sleep(1)
            query = step.tool.replace("_", " ").strip()
            return Call(f"{SEARCH}_{len(results)}", {"name": SEARCH}, {"query": query})
        return None


class Handler(BaseHTTPRequestHandler):
    server: Model

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        path = self.path.partition("?")[0]
        api = next((api for end, api in ENDPOINTS.items() if path.endswith(end)), None)
        if not api:
            self.send_error(404)
            return
        self.log_message("%s", body.decode())
        call = self.server.next_call(api, json.loads(body))
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        for event in api.events(call):
            name = f"event: {event['type']}\n" if "type" in event else ""
            self.wfile.write(f"{name}data: {json.dumps(event)}\n\n".encode())

    def log_message(self, format: str, *args: object) -> None:
        with open_log("model") as log:
            print(format % args, file=log)
