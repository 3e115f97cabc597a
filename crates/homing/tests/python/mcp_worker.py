"""An MCP server on stdio whose questions and tasks exist only in its own process."""

import itertools
import json
import os
import sys

PID = os.getpid()
numbers = itertools.count()
calls = {}
handles = set()


def send(**message):
    print(json.dumps({"jsonrpc": "2.0", **message}), flush=True)


def new_handle():
    handle = f"{PID}-{len(handles)}"
    handles.add(handle)
    return handle


def result(params):
    handle = params.get("taskId") or params.get("requestState")
    if handle and handle not in handles:
        return {"isError": True}
    if "taskId" in params:
        return {"taskId": handle, "status": "completed", "result": {"content": []}}
    if params.get("name") == "task":
        return {"resultType": "task", "taskId": new_handle(), "status": "working"}
    if params.get("name") == "rounds" and not handle:
        return {"resultType": "input_required", "requestState": new_handle()}
    return {"content": []}


for line in sys.stdin:
    message = json.loads(line)
    params = message.get("params", {})
    if "method" not in message:
        send(id=calls.pop(message["id"]), result={"pid": PID, "content": []})
    elif params.get("name") == "ask":
        number = next(numbers)
        calls[number] = message["id"]
        send(id=number, method="elicitation/create", params={})
    elif "id" in message:
        send(id=message["id"], result={"pid": PID, **result(params)})
