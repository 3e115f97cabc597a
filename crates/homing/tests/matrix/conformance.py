"""Runs the official MCP conformance suite directly, by a service's URL, and through the entry.

`conformance.py 2025-11-25|2026-07-28 FOLDER` keeps the homes, logs and results in that empty
folder. The server is the one that the official Go SDK has for this suite. It needs a network
namespace that has only loopback.
"""

import asyncio
import json
import os
import re
import socket
import sys
from pathlib import Path
from typing import Any

from mcp import Client

from fleet import Agent, Caller
from processes import attempts, kill_all, output, start
from renaming import Renaming

TOOLS = Path(os.environ["HOMING_CONFORMANCE_TOOLS"])
# The namespace has no other listener yet.
SERVER = "127.0.0.1:8000"
TOOL = "test_simple_text"
# Fewer mean that the suite or the server is broken, so that there is nothing to compare.
PASSED_DIRECTLY_MIN = {"2025-11-25": 80, "2026-07-28": 140}
# The checks that may pass only directly, as `WAY SCENARIO/CHECK`, and why.
DIFFERENCES = {
    "entry dns-rebinding-protection/localhost-host-valid-accepted": "it refuses every Origin",
    "entry server-sse-multiple-streams/server-sse-streams-functional": "it sends lists as JSON",
    "entry server-sse-polling/server-sse-retry-field": "its streams cannot be resumed",
    "entry server-stateless/sep-2575-server-sends-tools-list-changed-on-subscription": (
        "it announces only real changes, and the suite adds the same tool for a third time"
    ),
    "entry server-stateless/sep-2575-missing-capability-http-400": "it begins its stream at once",
} | {
    f"entry http-custom-header-server-validation/sep-2243-server-{check}": "it writes those headers"
    for check in ("reject-invalid-param-chars", "reject-param-mismatch", "validate-param-match")
}

assert [name for _, name in socket.if_nameindex()] == ["lo"], "the suite must have no route out"


async def run_suite(way: str, url: str, revision: str) -> dict[str, Any]:
    """Returns the checks by `SCENARIO/CHECK`; of several with one name, a failed one."""
    suite = [f"{TOOLS}/node_modules/.bin/conformance", "server", "--requirements", revision]
    await output([*suite, "--url", url, "--output-dir", way])
    checks: dict[str, Any] = {}
    for file in Path(way).glob("*/checks.json"):
        scenario = re.sub(r"^server-|-\d{4}-\d\d-\d\dT.*", "", file.parent.name)
        for check in json.loads(file.read_text()):
            name = f"{scenario}/{check['id']}"
            if check["status"] != "INFO" and (name not in checks or not has_passed(check)):
                checks[name] = check
    print(f"{way}: {sum(map(has_passed, checks.values()))} of {len(checks)} checks pass")
    return checks


def has_passed(check: Any) -> bool:
    return bool(check and check["status"] == "SUCCESS")


async def prefix_at(entry: str) -> str:
    """Returns what the entry puts before the names of the server's tools and prompts."""
    names: list[str] = []
    async for _ in attempts("the entry lists the server's tools"):
        async with Client(entry) as client:
            names = [it.name for it in (await client.list_tools()).tools if it.name.endswith(TOOL)]
        if names:
            break
    return names[0].removesuffix(TOOL)


async def run(revision: str) -> None:
    is_stateless = json.dumps(revision >= "2026")
    server = [f"{TOOLS}/bin/everything-server", f"-http={SERVER}", f"-stateless={is_stateless}"]
    await start("server", server)
    caller, host = Caller("caller"), Agent("box")
    await caller.create_fleet()
    Path("policy.toml").write_text('default = "allow"')
    await caller.run("fleet", "policy", "set", "policy.toml")
    await host.start("--hostname", "box", "--join", caller.token)
    await host.run("mcp", "expose", "--url", f"http://{SERVER}/mcp")
    await caller.until_ok("mcp", "call", "box", TOOL)

    # The suite's names are long, and this length leaves them whole.
    entry = f"{caller.gateway}/mcp?max-tools=100&max-name-length=128"
    # The entry goes first, because only the first run adds a tool and a prompt to the lists.
    with Renaming(entry, await prefix_at(entry)) as renaming:
        ways = {"entry": await run_suite("entry", renaming.url, revision)}
        renaming.shutdown()
    url = (await caller.until_ok("url", "box", "mcp"))["url"]
    ways["url"] = await run_suite("url", url, revision)
    direct = await run_suite("direct", f"http://{SERVER}/mcp", revision)
    expected = sorted(name for name, check in direct.items() if has_passed(check))
    assert len(expected) >= PASSED_DIRECTLY_MIN[revision], "see commands.log"

    faults = []
    for way, checks in ways.items():
        for name in expected:
            check = checks.get(name)
            if not has_passed(check) and f"{way} {name}" not in DIFFERENCES:
                why = check.get("errorMessage") if check else "did not run"
                faults.append(f"{way} {name}: {why}")
    assert not faults, "\n".join(faults)


async def main(revision: str) -> None:
    try:
        await run(revision)
    finally:
        await kill_all()


os.chdir(sys.argv[2])
asyncio.run(main(sys.argv[1]))
