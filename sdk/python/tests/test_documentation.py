"""Runs the README's snippets and the examples."""

import ast
import asyncio
import contextlib
import inspect
import re
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import grpc
import mcp
import pytest
from model import Model
from support import PACKAGE, ROOT, WAIT, eventually, python_output, running

import homing.mcp
from homing import Client
from homing.testing import Mesh

EXAMPLES = ROOT / "examples"
SNIPPETS = re.findall(r"```python\n(.*?)```", (PACKAGE / "README.md").read_text("utf-8"), re.DOTALL)


@pytest.mark.parametrize(
    "snippet",
    [
        pytest.param(each, marks=pytest.mark.own_mesh if re.search("fleet|approve", each) else ())
        for each in SNIPPETS
    ],
    ids=range(len(SNIPPETS)),
)
async def test_readme(
    snippet: str,
    mesh: Mesh,
    me: Client,
    worker: Client,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOMING_HOME", str(mesh["planner"].home))
    names = {"homing": homing, "me": me, "worker": worker}
    code = compile(snippet, "README.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    await worker.expose("echo", homing.models.Target(kind="command", argv=["cat"]))
    async with contextlib.AsyncExitStack() as stack:
        if "llm" in snippet:
            await worker.serve_asgi("llm", Model().app)
        if "grpc" in snippet:
            await worker.expose_held("grpc", await stack.enter_async_context(grpc_server()))
        if "TOKEN" in snippet:
            await me.create_fleet("lab")
            invitation = f"TOKEN = {(await me.invite()).token!r}\n"
            output = await python_output(None, "-c", invitation + snippet)
            assert output == "critic is a member of lab\n"
        elif "asyncio.run" in snippet:
            output = await python_output(mesh["planner"], "-c", snippet)
            is_first = snippet is SNIPPETS[0]
            assert output == (f"{me.address} planner\nb'hello\\n'\n" if is_first else "")
        elif code.co_flags & inspect.CO_COROUTINE:
            await eval(code, names)
        else:
            await asyncio.to_thread(exec, code, names)
    if "llm" in snippet or "grpc" in snippet:
        assert "Hello" in capsys.readouterr().out


@contextlib.asynccontextmanager
async def grpc_server() -> AsyncIterator[str]:
    async def say(request: bytes, _: object) -> bytes:
        return request.replace(b"Hi", b"Hello")

    methods = {"Say": grpc.unary_unary_rpc_method_handler(say)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Echo", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield f"http://127.0.0.1:{port}"
    finally:
        await server.stop(None)


@pytest.mark.own_mesh
async def test_the_guide_to_clients_calls_a_tool(mesh: Mesh) -> None:
    page = (ROOT / "docs/guides/clients.md").read_text("utf-8")
    server, client = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    async with running(mesh["worker"], sys.executable, "-c", server) as calculator:
        assert await calculator.stdout.readline() == b"serving agent://worker/mcp\n"
        output = await python_output(mesh["planner"], "-c", client)
    assert f"prints `{output.strip()}`" in page


def test_examples_are_short() -> None:
    assert max(len(path.read_bytes().splitlines()) for path in EXAMPLES.glob("*/*.py")) < 60


@pytest.mark.own_mesh
async def test_jobs_wait_for_an_offline_worker(mesh: Mesh) -> None:
    mesh["worker"].stop()
    command = sys.executable, EXAMPLES / "job-queue/submit.py", "worker", "a b c", "d e"
    async with running(mesh["planner"], *command) as submit:
        assert await submit.stdout.readline() == b"queued 2 jobs\n"
        mesh["worker"].start()
        async with running(mesh["worker"], sys.executable, EXAMPLES / "job-queue/worker.py"):
            output = await submit.stdout.read()
    assert output == b"worker: 3 words in 'a b c'\nworker: 2 words in 'd e'\n"


@pytest.mark.own_mesh
async def test_the_langchain_agent_consults_its_peer(mesh: Mesh) -> None:
    folder = EXAMPLES / "langchain-a2a"
    async with running(mesh["worker"], sys.executable, folder / "warehouse.py") as warehouse:
        assert await warehouse.stdout.readline() == b"serving agent://worker/a2a\n"
        output = await python_output(mesh["planner"], folder / "assistant.py", "worker", "Bolts?")
    assert output == "The warehouse says: 420 bolts\n"


@pytest.mark.own_mesh
async def test_the_mcp_server_is_reached_after_a_move(mesh: Mesh, me: Client) -> None:
    async def where() -> str:
        async with mcp.Client(homing.mcp.transport(me, "agent://worker")) as client:
            return (await client.call_tool("where")).content[0].text

    mesh["worker"].move()
    await me.wait_online("worker", timeout=WAIT)
    async with running(mesh["worker"], sys.executable, EXAMPLES / "mcp-move/server.py") as server:
        assert await server.stdout.readline() == b"serving agent://worker/mcp\n"
        assert mesh["worker"].home.samefile(await eventually(where))
