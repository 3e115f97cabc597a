"""Real assistants use real servers of a fleet after `homing mcp install` alone.

`assistant_stories.py files|browser FOLDER` keeps the homes and logs in that empty folder. It needs
a network namespace that has only loopback.
"""

import asyncio
import os
import shutil
import sys
import threading
from pathlib import Path

from assistants import PACKAGES, Assistant, ClaudeCode, Codex, Gemini
from fleet import Agent, Caller
from processes import WAIT_LIMIT_SECONDS, kill_all
from scripted_model import Step


async def fleet_with(service: str, *server: str) -> Agent:
    """Exposes a server on `box`, and returns another member."""
    caller, host = Caller("caller"), Agent("box")
    await caller.create_fleet()
    Path("policy.toml").write_text('default = "allow"')
    await caller.run("fleet", "policy", "set", "policy.toml")
    await host.start("--hostname", "box", "--join", caller.token)
    await host.until_ok("ping", "caller")
    await host.run("mcp", "expose", "--name", service, "--", *server)
    return caller


async def files() -> None:
    notes = Path("notes").resolve()
    notes.mkdir()
    (notes / "plan.txt").write_text("ship it")
    server = f"{os.environ['HOMING_SERVER_TOOLS']}/node_modules/.bin/mcp-server-filesystem"
    caller = await fleet_with("fs", server, str(notes))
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


async def main(story: str) -> None:
    try:
        await {"files": files, "browser": browser}[story]()
    finally:
        await kill_all()


os.chdir(sys.argv[2])
asyncio.run(main(sys.argv[1]))
