"""Connecting, closing, waiting, and the blocking client."""

import asyncio
import importlib
import json
import pickle
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support import WAIT, echo, eventually

import homing
from homing import Client
from homing._api import Api
from homing.testing import Mesh


async def test_a_missing_daemon_is_explained(mesh: Mesh) -> None:
    with pytest.raises(homing.DaemonNotRunning) as raised:
        await homing.connect(mesh["planner"].home / "empty")
    error = pickle.loads(pickle.dumps(raised.value))
    assert error.retryable
    assert "start=True" in error.hint


async def test_a_refusal_means_busy_while_the_socket_has_an_owner(mesh: Mesh) -> None:
    api = Api(mesh["planner"].home / "busy.sock", restart_timeout=0)
    with socket.socket(socket.AF_UNIX) as server:
        # Until it listens, it refuses as a socket with a full backlog does on macOS.
        server.bind(str(api.path))
        asyncio.get_running_loop().call_soon(server.listen)
        (await api.connect()).close()
    with pytest.raises(homing.DaemonNotRunning):
        await api.connect()


def test_a_wrong_binary_is_explained(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("HOMING_BIN", str(tmp_path / "missing"))
    with pytest.raises(homing.NotFound, match="HOMING_BIN"):
        homing.find_binary()


def test_a_mesh_reports_invalid_settings() -> None:
    with pytest.raises(homing.ConfigInvalid):
        Mesh(1, settings={"dht.k": "many"}).start()


async def test_closing_a_client_ends_all_its_work(mesh: Mesh, service: str) -> None:
    before = asyncio.all_tasks()
    async with mesh["planner"].connect() as me:
        server, events = await me.serve(service, echo), await me.events()
    await server.serve_forever()
    assert [event async for event in events] == []
    assert asyncio.all_tasks() <= before
    with pytest.raises(homing.Usage, match="closed"):
        await me.info()


async def test_leaving_a_loop_unsubscribes(me: Client, worker: Client, service: str) -> None:
    async def first() -> str | None:
        async for event in worker.subscribe(service):
            return event.text
        return None

    async def received() -> None:
        await me.publish(service, "green")
        assert task.done()

    async def unsubscribed() -> None:
        assert service not in [each.topic for each in (await worker.topics()).subscriptions]

    task = asyncio.create_task(first())
    await eventually(received)
    assert task.result() == "green"
    await eventually(unsubscribed)


async def test_waiting_for_trust_ends_with_the_decision(mesh: Mesh, me: Client) -> None:
    async with mesh.add("stranger").connect() as stranger:
        await eventually(lambda: stranger.handshake(me, services="echo"))
        with pytest.raises(TimeoutError):
            await stranger.wait_trusted(me, timeout=0.05)
        while not (await me.pending()).requests:
            await asyncio.sleep(0.05)
        await me.approve(stranger)
        await stranger.wait_trusted(me, timeout=WAIT)
        assert (await me.trust_show(stranger)).trust.allowed == ["echo"]


async def test_the_cli_verifies_a_proof(mesh: Mesh, me: Client, tmp_path: Path) -> None:
    proof = await eventually(lambda: me.audit_proof(0))
    (tmp_path / "proof.json").write_text(json.dumps(proof.to_json()))
    assert me.node_id in str(mesh["worker"].run("verify", str(tmp_path / "proof.json")))


def test_the_blocking_client_has_the_same_names() -> None:
    for name in "Client", "Message", "Server", "Subscription":
        both = getattr(homing, name), getattr(homing.sync, name)
        assert not [each for each in set(dir(both[0])) ^ set(dir(both[1])) if each[0] != "_"]


def test_threads_share_a_blocking_client(mesh: Mesh, service: str) -> None:
    def greet(reader: homing.sync.StreamReader, writer: homing.sync.StreamWriter) -> None:
        writer.writelines([*reader, f" from {worker.trust_show(writer.peer).name}".encode()])

    def call(number: int) -> bytes:
        with me.open("worker", service) as (reader, writer):
            writer.write(b"%d" % number)
            writer.write_eof()
            return reader.read()

    with (
        homing.sync.connect(mesh["planner"].home) as me,
        homing.sync.connect(mesh["worker"].home) as worker,
        worker.serve(service, greet),
        ThreadPoolExecutor(8) as pool,
    ):
        assert list(pool.map(call, range(16))) == [b"%d from planner" % n for n in range(16)]


def test_options_that_would_be_ignored_are_refused(mesh: Mesh, service: str) -> None:
    with homing.sync.connect(mesh["planner"].home) as me:
        for call in (
            lambda: me.serve(service, echo),
            lambda: me.serve(service, print, resume=True, shared=True),
            lambda: me.serve(service, print, shutdown_timeout=-1),
            lambda: me.publish_card(url="http://card.invalid/"),
            lambda: me.publish_evidence(software="", off=True),
            lambda: Mesh(3, names=["only"]),
        ):
            with pytest.raises(homing.Usage):
                call()


@pytest.mark.parametrize("extra", ["mcp", "a2a"])
def test_a_missing_extra_is_explained(extra: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in "httpx2", "a2a.client":
        monkeypatch.setitem(sys.modules, module, None)
    monkeypatch.delitem(sys.modules, f"homing.{extra}", raising=False)
    with pytest.raises(ModuleNotFoundError, match=f"homing.{extra} needs .* pip install '?{extra}"):
        importlib.import_module(f"homing.{extra}")
