"""Real assistants use real servers of a fleet after `homing mcp install` alone.

`assistant_stories.py files|browser|imported FOLDER` keeps the homes and logs in that empty folder.
It needs a network namespace that has only loopback.
"""

import asyncio
import json
import os
import shutil
import sys
import threading
from contextlib import chdir
from pathlib import Path

from assistants import PACKAGES, Assistant, ClaudeCode, Codex, Gemini
from fleet import Agent, Caller
from processes import WAIT_LIMIT_SECONDS, attempts, kill_all, output, script
from scripted_model import Step

FILESYSTEM = f"{os.environ['HOMING_SERVER_TOOLS']}/node_modules/.bin/mcp-server-filesystem"


async def two_members() -> tuple[Caller, Agent]:
    """Returns `caller` and `box`, whose fleet allows everything."""
    caller, host = Caller("caller"), Agent("box")
    await caller.create_fleet()
    Path("policy.toml").write_text('default = "allow"')
    await caller.run("fleet", "policy", "set", "policy.toml")
    await host.start("--hostname", "box", "--join", caller.token)
    await host.until_ok("ping", "caller")
    return caller, host


async def fleet_with(service: str, *server: str) -> Agent:
    """Exposes a server on `box`, and returns another member."""
    caller, host = await two_members()
    await host.run("mcp", "expose", "--name", service, "--", *server)
    return caller


async def files() -> None:
    notes = Path("notes").resolve()
    notes.mkdir()
    (notes / "plan.txt").write_text("ship it")
    caller = await fleet_with("fs", FILESYSTEM, str(notes))
    codex = Codex()
    for assistant in (codex, ClaudeCode(), Gemini()):
        await assistant.install(caller, "--write")
        written = notes / assistant.client
        model = await assistant.converse(
            Step("_read_text_file", {"path": str(notes / "plan.txt")}),
            Step("_write_file", {"path": str(written), "content": "hello"}),
        )
        print(assistant.client, *model.results, sep="\n  ")
        assert "ship it" in model.results[0]
        assert written.exists() == (assistant is not codex)
        assert written.exists() or "approval" in model.results[1]
    await codex.install(caller, "--remove")
    assert not any("read_text_file" in name for name in (await codex.converse()).offered)


async def browser() -> None:
    server = [f"{PACKAGES}/.bin/playwright-mcp", "--isolated", "--headless", "--no-sandbox"]
    caller = await fleet_with("web", *server, f"--executable-path={shutil.which('chromium')}")
    both_have_opened = threading.Barrier(2, timeout=WAIT_LIMIT_SECONDS)

    async def visit(assistant: Assistant, own: str, other: str) -> None:
        await assistant.install(caller, "--write")
        model = await assistant.converse(
            Step("_browser_navigate", {"url": f"data:text/html,<h1>{own}</h1>"}),
            Step("_browser_snapshot", {}, before=both_have_opened.wait),
        )
        print(assistant.client, *model.results, sep="\n  ")
        assert own in model.results[1]
        assert other not in model.results[1]

    await asyncio.gather(
        visit(ClaudeCode(), "staging", "production"), visit(Gemini(), "production", "staging")
    )


def write_project() -> None:
    plain = [*script("plain_server.py"), "sessions", "read"]
    commands = {
        "cluster": script("cluster_server.py"),
        "fs": [FILESYSTEM, os.getcwd()],
        "off": plain,
        "quick": plain,
    }
    servers = {name: {"command": it[0], "args": it[1:]} for name, it in commands.items()}
    Path(".mcp.json").write_text(json.dumps({"mcpServers": servers}))
    permissions = {"allow": ["mcp__cluster"], "deny": ["mcp__fs__write_file"]}
    settings = {"permissions": permissions, "disabledMcpjsonServers": ["off"]}
    Path(".claude").mkdir()
    Path(".claude/settings.local.json").write_text(json.dumps(settings))


async def imported() -> None:
    caller, host = await two_members()
    context = Step("_current_context", {})
    Path("project").mkdir()
    with chdir("project"):
        write_project()
        owner = ClaudeCode().offer_first_lists()
        owner.variables["KUBECONFIG"] = "staging"
        model = await owner.converse(context)
        assert "staging" in model.results[0], model.results
        assert {"mcp__fs__read_file", "mcp__quick__read"} <= {*model.offered}, model.offered
        assert not {"mcp__fs__write_file", "mcp__off__read"} & {*model.offered}, model.offered

        command = [*host.command, "mcp", "import", "--yes"]
        plan = await output(command, **owner.variables)
        print(plan)
        assert plan, "the import failed; see project/commands.log"
        await caller.until_ok("mcp", "call", "box/quick", "read")
        write = json.dumps({"path": os.path.abspath("written"), "content": "hello"})
        for call in (["box/fs", "write_file", write], ["box/off", "read"]):
            answer = await output([*caller.command, "mcp", "call", *call])
            assert answer is None, f"another member has called {call}"
        assert "KUBECONFIG" in plan, "the plan does not name the withheld variable"
        assert "production" in await caller.run("mcp", "call", "box/cluster", "current_context")
        passed_on = await output([*command, "--env", "KUBECONFIG"], **owner.variables)
        assert passed_on, "the import with --env failed; see project/commands.log"

    # Without a search, the model gives up unless its first request has the tool.
    for assistant in (ClaudeCode().offer_first_lists(), Codex()):
        await assistant.install(caller, "--write")
        await asyncio.gather(host.run("restart"), caller.run("restart"))
        await caller.until_ok("ping", "box")
        await caller.until_ready(1)
        async for _ in attempts("the host has tried its server"):
            if "listed its tools" in await host.run("logs", "--service", "cluster"):
                break
        model = await assistant.converse(context)
        print(assistant.client, *model.results, sep="\n  ")
        assert "staging" in model.results[0]


async def main(story: str) -> None:
    try:
        await {"files": files, "browser": browser, "imported": imported}[story]()
    finally:
        await kill_all()


os.chdir(sys.argv[2])
asyncio.run(main(sys.argv[1]))
