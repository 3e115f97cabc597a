"""The call log's subscription and proofs, and limits on calls."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from support import WAIT, echo, eventually

import homing
from homing import Client, models
from homing._limits import encode_limits
from homing._operations import calls
from homing.testing import Mesh


async def call(me: Client, service: str) -> None:
    async with me.open("worker", service) as (reader, writer):
        writer.write_eof()
        await reader.read()


async def test_a_followed_call_is_proven_to_the_command_line(
    mesh: Mesh, me: Client, worker: Client, service: str, tmp_path: Path
) -> None:
    home = mesh["worker"].home
    with homing.sync.connect(home) as blocking, blocking.follow_calls(service=service) as feed:
        async with worker.serve(service, echo):
            await call(me, service)
            record = await asyncio.to_thread(feed.receive, WAIT)
    file = tmp_path / "call.json"
    file.write_text(json.dumps((await worker.call_proof(record.id)).to_json()))
    assert mesh["planner"].run("verify", str(file))["call"]["peer"] == me.node_id


async def test_a_follower_fills_gaps_from_the_log(monkeypatch: pytest.MonkeyPatch) -> None:
    def record(id: int) -> dict[str, Any]:
        what = {"direction": "in", "kind": "stream", "service": "echo", "outcome": "ok"}
        sizes = {"received_bytes": 0, "sent_bytes": 0, "duration_ms": 0.5}
        return {"id": id, "at": "2026-01-01T00:00:00Z", **what, **sizes}

    async def page(before: int | None, limit: int) -> models.CallList:
        found = [record(id) for id in log if before is None or id < before]
        return models.CallList.from_json({"calls": found[-limit:], "dropped": 0})

    async def put(item: models.Call) -> None:
        seen.append(item.id)

    async def play(*events: str | int) -> None:
        for event in events:
            name, data = ("call", record(event)) if isinstance(event, int) else (event, None)
            await follower.on_event(name, data)

    monkeypatch.setattr(calls, "PAGE_CALLS", 2)
    log, seen = range(1, 8), []
    follower = calls._Follower(page, put, 1)
    await play("ready", 2, "lagged", 7, 8)
    log = range(1, 11)
    await play("reconnected", "ready", 10, 11)
    log = range(0)
    await play("reconnected", "ready", 1)
    assert seen == [*range(2, 12), 1]


@pytest.mark.own_mesh
async def test_streams_report_filters_and_rates(me: Client, worker: Client) -> None:
    async def refused(service: str) -> homing.Error:
        try:
            await call(me, service)
        except homing.Error as error:
            assert error.code == {"filtered": "scope_denied", "slow": "rate_limited"}[service]
            return error
        raise AssertionError("the call was served")

    async with worker.serve("filtered", echo), worker.serve("slow", echo):
        await worker.approve(me, limits={"filtered": {"tools": "search"}, "slow": {"rate": "1/h"}})
        assert isinstance(await eventually(lambda: refused("filtered")), homing.ScopeDenied)
        assert (await eventually(lambda: refused("slow"))).retry_after


def test_limits_take_single_strings_ports_and_results() -> None:
    expected = [{"service": "8080", "paths": ["/v1"], "rate": "1/s"}]
    assert encode_limits({8080: {"paths": "/v1", "rate": "1/s"}}) == expected
    assert encode_limits([models.ServiceLimits.from_json(expected[0])])[0]["paths"] == ["/v1"]


@pytest.mark.parametrize(
    "limits",
    [{"mcp": {"tools": []}}, {"mcp": {"tool": "search"}}, {"tools": ["search"]}, ["mcp"]],
)
def test_limits_that_would_allow_more_than_they_seem_to_are_refused(limits: Any) -> None:
    with pytest.raises(homing.Usage):
        encode_limits(limits)
