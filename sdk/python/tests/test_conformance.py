"""Plays the cases that all SDKs share (sdk/conformance/README.md) through the public methods."""

import contextlib
import functools
import json
import keyword
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
from support import ROOT, WAIT, Accepted, eventually

import homing
from homing import models
from homing.testing import Mesh

SUITE = json.loads((ROOT / "sdk/conformance/cases.json").read_bytes())
METHODS = {"follow_topic": "subscribe"}
"""The operations whose method has another name."""


@pytest.fixture(scope="module")
def mesh() -> Iterator[Mesh]:
    with Mesh(names=SUITE["agents"], trust=False) as mesh:
        for first, second in SUITE["trust"]:
            mesh.trust(mesh[first], mesh[second])
        yield mesh


@pytest.fixture(scope="module")
def variables(mesh: Mesh, tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    folder = tmp_path_factory.mktemp("files")
    for name, text in SUITE["files"].items():
        (folder / name).write_text(text, "utf-8")
    files = {name: str(folder / name) for name in SUITE["files"]}
    folders = {"source": str(folder), "absent": str(tmp_path_factory.mktemp("out") / "absent")}
    agents = {agent.name: agent.run("api", "/v1/info") for agent in mesh}
    return {"files": files, "folders": folders} | agents


@pytest.mark.parametrize("case", SUITE["cases"], ids=lambda case: case["name"])
async def test_case(case: dict[str, Any], variables: dict[str, Any]) -> None:
    async with contextlib.AsyncExitStack() as stack:
        clients = {
            name: await stack.enter_async_context(
                homing.connect(variables[name]["home"], restart_timeout=0)
            )
            for name in {step["agent"] for step in case["steps"] if "agent" in step}
        }
        saved = dict(variables)
        for step in case["steps"]:
            attempt = functools.partial(play, step, clients, saved)
            await (eventually(attempt) if step.get("eventually") else attempt())


async def play(
    step: dict[str, Any], clients: dict[str, homing.Client], saved: dict[str, Any]
) -> None:
    args = substitute(step.get("args", {}), saved)
    try:
        if "on" in step:
            result = await call_handle(saved[step["on"]], step["call"], args)
        else:
            result = await call(clients[step["agent"]], step["call"], args)
    except homing.Error as error:
        if type(error).code != step.get("error"):
            raise
        return
    assert "error" not in step, step
    if isinstance(result, models.Model):
        result = result.to_json()
    if "expect" in step:
        assert matches(substitute(step["expect"], saved), result), (step, result)
    saved[step.get("save")] = result


async def call(me: homing.Client, operation: str, args: dict[str, Any]) -> Any:
    options = dict(argument(name, value) for name, value in args.items())
    match operation:
        case "connect":
            return me, *await me.open(**options)
        case "listen":
            return await me.serve(handler=(accepted := Accepted()), **options), me, accepted
        case "send_message" if "file" in args:
            return await me.send_file(path=options.pop("file"), **options)
        case "send_message":
            return await me.send(body=options.pop("text" if "text" in args else "json"), **options)
        case "inbox":
            return {"messages": [message.to_json() async for message in me.inbox(**options)]}
        case "follow_inbox":
            return await me.inbox(follow=True, **options)
        case "acknowledge":
            return await me.acknowledge(
                SimpleNamespace(id=each["id"], from_=SimpleNamespace(node_id=each["from"]))
                for each in args["messages"]
            )
        case "metrics":
            return {"text": await me.metrics()}
        case "verify_proof":
            return await me.verify_proof(models.AuditProof.from_json(args))
    return await getattr(me, METHODS.get(operation, operation))(**options)


async def call_handle(handle: Any, operation: str, args: dict[str, Any]) -> Any:
    match operation, handle:
        case "next", subscription:
            return await subscription.receive(WAIT)
        case "accept_stream", (_, me, accepted):
            return me, *await accepted.get()
        case "read", (_, reader, _):
            return {"text": (await reader.read()).decode()}
        case "write", (_, _, writer):
            writer.write(args["text"].encode())
            return await writer.drain()
        case "close_write", (_, _, writer):
            return writer.write_eof()
        case "abort_stream", (_, _, writer):
            return writer.abort()
        case "stream_outcome", (me, _, writer):
            return await me.stream_outcome(writer.get_extra_info("stream_id"))
        case "close", (homing.Server() as server, _, _) | (homing.Server() as server):
            server.close()
            return await server.wait_closed()
        case "close", (_, _, writer):
            return writer.close()
        case "close", subscription:
            return await subscription.close()
    pytest.fail(f"unknown call {operation}")


def argument(name: str, value: Any) -> tuple[str, Any]:
    """Converts a parameter of the API to the SDK's name and type."""
    if name.endswith("_ms"):
        return name.removesuffix("_ms"), value / 1000
    if name == "target":
        return name, models.Target.from_json(value)
    if name == "limits":
        return name, {
            each["service"]: {k: each[k] for k in each.keys() - {"service"}} for each in value
        }
    return name.removesuffix("_s") + "_" * keyword.iskeyword(name), value


def substitute(value: Any, saved: dict[str, Any]) -> Any:
    if isinstance(value, dict):
        return {key: substitute(item, saved) for key, item in value.items()}
    if isinstance(value, list):
        return [substitute(item, saved) for item in value]
    if isinstance(value, str) and value.startswith("$"):
        keys = [int(key) if key.isdigit() else key for key in value[1:].split(".")]
        return functools.reduce(lambda found, key: found[key], keys, saved)
    return value


def matches(pattern: Any, value: Any) -> bool:
    match pattern, value:
        case dict(), dict():
            return all(matches(item, value.get(key)) for key, item in pattern.items())
        case [_, *_], list():
            return all(any(matches(item, each) for each in value) for item in pattern)
        case str(), str() if pattern.startswith("~"):
            return pattern[1:] in value
    return pattern == value
