"""A stdio MCP server that starts at once: `plain_server.py sessions|stateless TOOL…`.

It speaks only that generation of MCP, and lists its tools one to a page. A tool returns its
request, its caller and the number of calls so far. With the argument `fail` it fails, with `exit`
the server exits, and with `hold` it reports progress and waits to be cancelled. With `sleep`, it
reads nothing for that many seconds. With `ask`, it first needs input. Only `read` is read-only.
"""

import json
import os
import sys
import time
from typing import Any

GENERATION, *TOOLS = sys.argv[1:]
counts = {"calls": 0, "cancelled": 0}


def send(**message: Any) -> None:
    print(json.dumps({"jsonrpc": "2.0", **message}), flush=True)


def page(at: int) -> dict[str, Any]:
    schema = {"type": "object", "properties": {"text": {"type": "string"}}}
    tool = {"name": TOOLS[at], "description": f"Handles {TOOLS[at][::-1]}", "inputSchema": schema}
    tool["annotations"] = {"readOnlyHint": TOOLS[at] == "read"}
    return {"tools": [tool], "nextCursor": str(at + 1) if TOOLS[at + 1 :] else None}


def call(request_id: int, params: dict[str, Any]) -> None:
    counts["calls"] += 1
    time.sleep(params["arguments"].get("sleep", 0))
    if "exit" in params["arguments"]:
        sys.exit(1)
    if "hold" in params["arguments"]:
        progress = {"progressToken": params["_meta"]["progressToken"], "progress": 1}
        send(method="notifications/progress", params=progress)
        return
    if "ask" in params["arguments"] and params.get("requestState") != "asked":
        question = {"method": "elicitation/create", "params": {"message": "Who are you?"}}
        asking = {"requestState": "asked", "inputRequests": {"who": question}}
        send(id=request_id, result={"resultType": "input_required", **asking})
        return
    facts = params | counts | {"caller": os.environ["HOMING_PEER_NAME"], "pid": os.getpid()}
    result = {"content": [{"type": "text", "text": json.dumps(facts)}], "structuredContent": facts}
    send(id=request_id, result=result | {"isError": "fail" in params["arguments"]})


for line in sys.stdin:
    request = json.loads(line)
    match GENERATION, request["method"]:
        case "sessions", "initialize":
            about = {"capabilities": {"tools": {}}, "serverInfo": {"name": "plain", "version": "1"}}
            send(id=request["id"], result={"protocolVersion": "2025-06-18", **about})
        case "stateless", "server/discover":
            send(id=request["id"], result={"supportedVersions": ["2026-07-28"]})
        case _, "tools/list":
            send(id=request["id"], result=page(int(request.get("params", {}).get("cursor", 0))))
        case _, "tools/call":
            call(request["id"], request["params"])
        case _, "notifications/cancelled":
            counts["cancelled"] += 1
        case _ if "id" in request:
            send(id=request["id"], error={"code": -32601, "message": "unknown method"})
