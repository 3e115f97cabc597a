"""An MCP server on stdio with the tools, resources and prompts that the conformance suite asks for.

It uses no SDK, because the suite starts a process for each scenario."""

import json
import os
import sys
from typing import Any

Json = dict[str, Any]

TEXT = {"type": "text", "text": "some text"}
IMAGE = {"type": "image", "data": "AAAA", "mimeType": "image/png"}
AUDIO = {"type": "audio", "data": "AAAA", "mimeType": "audio/wav"}
RESOURCE = {"type": "resource", "resource": {"uri": "test://a", "mimeType": "text/plain", "text": "a"}}
CONTENT = {
    "test_image_content": [IMAGE],
    "test_audio_content": [AUDIO],
    "test_embedded_resource": [RESOURCE],
    "test_multiple_content_types": [TEXT, IMAGE, RESOURCE],
    "test_prompt_with_embedded_resource": [RESOURCE],
    "test_prompt_with_image": [IMAGE],
}
CHOICES = {"type": "string", "enum": ["a", "b"]}
TITLED = [{"const": "a", "title": "A"}]
FORMS = {
    "test_elicitation": {"username": {"type": "string"}},
    "test_elicitation_sep1034_defaults": {
        "name": {"type": "string", "default": "John Doe"},
        "age": {"type": "integer", "default": 30},
        "score": {"type": "number", "default": 95.5},
        "status": {"type": "string", "enum": ["active", "inactive"], "default": "active"},
        "verified": {"type": "boolean", "default": True},
    },
    "test_elicitation_sep1330_enums": {
        "untitledSingle": CHOICES,
        "titledSingle": {"type": "string", "oneOf": TITLED},
        "legacyEnum": CHOICES | {"enumNames": ["A", "B"]},
        "untitledMulti": {"type": "array", "items": CHOICES},
        "titledMulti": {"type": "array", "items": {"anyOf": TITLED}},
    },
}
RESULTS = {
    "tools/list": {"tools": [{"name": "state", "description": "a tool", "inputSchema": {"type": "object"}}]},
    "resources/list": {"resources": [{"uri": "test://a", "name": "a"}]},
    "prompts/list": {"prompts": [{"name": "a", "description": "a prompt"}]},
    "completion/complete": {"completion": {"values": []}},
    "resources/subscribe": {},
    "resources/unsubscribe": {},
    "logging/setLevel": {},
    "ping": {},
}
state = {"pid": os.getpid(), "peer": os.environ.get("HOMING_PEER_NODE_ID"), "waiting": 0}


def send(**message: Any) -> None:
    print(json.dumps({"jsonrpc": "2.0"} | message), flush=True)


def ask(method: str, params: Json) -> None:
    send(id="question", method=method, params=params)
    assert "result" in json.loads(input())


def call(name: str, params: Json) -> Json | None:
    match name:
        case "state":
            return state
        case "wait":
            state["waiting"] += 1
            return None
        case "leave":
            sys.exit(1)
        case "change":
            send(method="notifications/tools/list_changed")
        case "test_tool_with_logging":
            for step in range(3):
                send(method="notifications/message", params={"level": "info", "data": f"step {step}"})
        case "test_tool_with_progress":
            for step in range(3):
                token = params["_meta"]["progressToken"]
                send(method="notifications/progress", params={"progressToken": token, "progress": step})
        case "test_sampling":
            ask("sampling/createMessage", {"messages": [{"role": "user", "content": TEXT}], "maxTokens": 9})
        case _ if name in FORMS:
            schema = {"type": "object", "properties": FORMS[name]}
            ask("elicitation/create", {"message": "Fill this in", "requestedSchema": schema})
    return {"content": CONTENT.get(name, [TEXT]), "isError": name == "test_error_handling"}


def answer(method: str, params: Json) -> Json | None:
    match method:
        case "initialize":
            features = ["tools", "resources", "prompts", "logging", "completions"]
            return {
                "protocolVersion": params["protocolVersion"],
                "capabilities": {feature: {} for feature in features},
                "serverInfo": {"name": "fixture", "version": "1"},
            }
        case "tools/call":
            return call(params["name"], params)
        case "resources/read":
            body = {"blob": "AAAA"} if "binary" in params["uri"] else {"text": params["uri"]}
            return {"contents": [{"uri": params["uri"], "mimeType": "text/plain"} | body]}
        case "prompts/get":
            echo = {"type": "text", "text": json.dumps(params)}
            return {"messages": [{"role": "user", "content": CONTENT.get(params["name"], [echo])[0]}]}
        case _:
            return RESULTS[method]


for line in sys.stdin:
    message = json.loads(line)
    if message["method"] == "notifications/cancelled":
        state["waiting"] -= 1
    elif "id" in message:
        try:
            if (result := answer(message["method"], message.get("params", {}))) is not None:
                send(id=message["id"], result=result)
        except KeyError:
            send(id=message["id"], error={"code": -32601, "message": "no such method"})
