"""Checks that the reference "everything" server gives the same through the entry as directly.

`entry_everything.py FOLDER` keeps the homes and logs in that empty folder.
"""

import asyncio
import json
import os
import re
import sys
from pathlib import Path
from typing import Any

from mcp import Client, StdioServerParameters, types

from fleet import Agent, Caller
from processes import HERE, attempts, kill_all
from raw_client import RawClient

SERVER = f"{os.environ['HOMING_SERVER_TOOLS']}/node_modules/.bin/mcp-server-everything"
PREFIX = re.compile(r"^host?_[a-z2-7]{10}_")
DOCUMENT = "demo://resource/static/document/features.md"
# Times of day and random IDs.
VOLATILE = re.compile(r"\d+:\d\d:\d\d[.\d]*|[0-9a-f-]{32,36}")
CALLS: list[tuple[str, dict[str, Any]]] = [
    ("echo", {"message": "ü"}),
    ("get-sum", {"a": 1.5, "b": 2}),
    ("get-sum", {"a": "not a number"}),
    ("get-annotated-message", {"messageType": "error", "includeImage": True}),
    ("get-resource-links", {"count": 4}),
    ("get-resource-reference", {"resourceType": "Text", "resourceId": 3}),
    ("get-structured-content", {"location": "Chicago"}),
    ("get-tiny-image", {}),
    ("gzip-file-as-resource", {"name": "a.gz", "data": "data:text/plain,hello"}),
    ("trigger-long-running-operation", {"duration": 0.3, "steps": 3}),
    ("trigger-elicitation-request", {}),
    ("trigger-url-elicitation", {"url": "https://login.example", "elicitationId": "one"}),
    ("trigger-url-elicitation", {"url": "https://login.example", "errorPath": True}),
    ("trigger-sampling-request", {"prompt": "greet"}),
    ("simulate-research-query", {"topic": "without a task"}),
    ("toggle-subscriber-updates", {}),
]


async def use_everything(client: RawClient) -> list[Any]:
    """Returns all that a client sees of the server."""
    ask = client.ask
    await client.name_of("trigger-elicitation-request")
    tools = (await ask("tools/list"))["tools"]
    # Only the entry's own tools have underscores.
    theirs = (it for it in comparable(tools) if "_" not in it["name"])
    seen = sorted(theirs, key=lambda it: it["name"])
    seen += [await ask(f"{kind}/list") for kind in ("prompts", "resources", "resources/templates")]
    seen.append(await ask("logging/setLevel", level="debug"))
    seen.append(await ask("resources/subscribe", uri=DOCUMENT))
    for tool, arguments in CALLS:
        name, meta = await client.name_of(tool), {"progressToken": tool}
        seen.append(await ask("tools/call", name=name, arguments=arguments, _meta=meta))
    for uri in (DOCUMENT, "demo://resource/dynamic/text/9", "demo://resource/session/a.gz", "a:b"):
        seen.append(await ask("resources/read", uri=uri))
    prompt = await client.name_of("args-prompt", "prompts")
    for arguments in ({"city": "Oslo"}, {}):
        seen.append(await ask("prompts/get", name=prompt, arguments=arguments))
    prompt = await client.name_of("completable-prompt", "prompts")
    template = {"type": "ref/resource", "uri": "demo://resource/dynamic/text/{resourceId}"}
    for ref, name, value in [
        ({"type": "ref/prompt", "name": prompt}, "department", "E"),
        (template, "resourceId", "1"),
    ]:
        argument = {"name": name, "value": value}
        seen.append(await ask("completion/complete", ref=ref, argument=argument))
    research = {"topic": "python", "ambiguous": True}
    name = await client.name_of("simulate-research-query")
    task = (await ask("tools/call", name=name, arguments=research, task={}))["task"]["taskId"]
    seen += [await ask(f"tasks/{verb}", taskId=task) for verb in ("result", "get", "cancel")]
    seen.append(await ask("tasks/list"))
    for kind in ("resources/updated", "message", "tasks/status"):
        seen.append(await client.until_received(f"notifications/{kind}"))
    for method in ("notifications/progress", "elicitation/create", "sampling/createMessage"):
        seen.append(client.received(method))
    return [comparable(it) for it in seen]


def comparable(value: Any) -> Any:
    if isinstance(value, dict):
        kept = {key: comparable(it) for key, it in value.items() if not key.startswith("homing/")}
        return {key: it for key, it in kept.items() if key != "_meta" or it}
    if isinstance(value, list):
        return [comparable(it) for it in value]
    return VOLATILE.sub("", PREFIX.sub("", value)) if isinstance(value, str) else value


async def use_without_a_session(address: str | list[str]) -> None:
    """The official client takes the newer protocol, which the server does not speak."""

    async def answer(context: Any, params: Any) -> types.ElicitResult:
        return types.ElicitResult(action="accept", content={"name": "Grace"})

    server = StdioServerParameters(command=address[0], args=list(address[1:]))
    target = address if isinstance(address, str) else server
    async with Client(target, mode="auto", elicitation_callback=answer) as client:
        assert client.protocol_version.startswith("2026")
        async for _ in attempts("the tool that asks is listed"):
            names = {comparable(it.name): it.name for it in (await client.list_tools()).tools}
            if "trigger-elicitation-request" in names:
                break
        assert "Grace" in str(await client.call_tool(names["trigger-elicitation-request"]))
        report = await client.call_tool(names["simulate-research-query"], {"topic": "tides"})
        assert "Research Report: tides" in str(report), report
        assert "Features" in str(await client.read_resource(DOCUMENT))
        assert (await client.list_prompts()).prompts
        async with client.listen(resource_subscriptions=[DOCUMENT]) as updates:
            await client.call_tool(names["toggle-subscriber-updates"])
            assert DOCUMENT in str(await anext(updates))


async def outlast_a_restart_and_die(caller: Caller, addresses: list[Any]) -> None:
    clients = [await RawClient(address).connect() for address in addresses * 2]
    for client in clients:
        count, ask = await client.name_of("count"), await client.name_of("ask")
        assert (await client.call(count))["structuredContent"]["calls"] == 1
    await caller.run("down")
    await asyncio.to_thread(caller.daemon.process.wait)
    caller.daemon.env["HOMING_GATEWAY_LISTEN"] = caller.gateway.removeprefix("http://")
    await caller.start()
    await caller.until_ok("ping", "host")
    processes = []
    for client in clients:
        if client.session:
            await client.http("GET")
        answered = await client.call(ask, ask=True)
        assert "Ada" in json.dumps(answered), answered
        lost = await client.call("call_tool", server="host/sessions", tool="count")
        assert "has not run" in lost["structuredContent"]["message"], lost
        processes.append((await client.call(count))["structuredContent"]["pid"])
        held = {"name": count, "arguments": {"hold": True}, "_meta": {"progressToken": 1}}
        await client.send(id="held", method="tools/call", params=held)
        await client.until_received("notifications/progress")
        client.die()
    async for _ in attempts("the sessions have ended with their clients"):
        if not any(map(is_running, processes)):
            break


def is_running(process: int) -> bool:
    try:
        os.kill(process, 0)
    except ProcessLookupError:
        return False
    return True


async def run() -> None:
    caller, host = Caller("caller"), Agent("host")
    await caller.create_fleet()
    Path("policy.toml").write_text('default = "allow"')
    await caller.run("fleet", "policy", "set", "policy.toml")
    await host.start("--hostname", "host", "--join", caller.token)
    await host.run("mcp", "expose", "--", SERVER)
    await caller.until_ok("mcp", "tools", "host")
    installed = await caller.until_ok("mcp", "install")
    # This length leaves the server's names whole, so that the lists can be compared.
    command = [installed["entry"]["command"], *installed["entry"]["args"], "--max-name-length=64"]
    addresses: list[str | list[str]] = [command, f"{installed['url']}&max-name-length=64"]

    direct = await RawClient([SERVER]).connect()
    expected = await use_everything(direct)
    for address in addresses:
        client = await RawClient(address).connect()
        assert direct.greeting["instructions"].strip() in client.greeting["instructions"]
        for seen, wanted in zip(await use_everything(client), expected, strict=True):
            assert seen == wanted, (seen, wanted)
        client.die()
        await use_without_a_session(address)

    await host.run("expose", "rm", "mcp")
    for name, tool in [("sessions", "count"), ("stateless", "ask")]:
        server = [sys.executable, "-IS", str(HERE / "plain_server.py"), name, tool]
        await host.run("mcp", "expose", "--name", name, "--", *server)
    await outlast_a_restart_and_die(caller, addresses)


async def main() -> None:
    try:
        await run()
    finally:
        await kill_all()


os.chdir(sys.argv[1])
asyncio.run(main())
