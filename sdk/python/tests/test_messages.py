"""The values that messages carry."""

import dataclasses
import random
from datetime import datetime

import pydantic
import pytest
from support import WAIT, eventually

import homing
from homing import Client
from homing.testing import Mesh

FLOATS = random.Random(4)
VALUES = [
    *("text\r\n\u2028é", "", "null", '{"looks": "like JSON"}', "é" * 16_000),
    *(None, False, 0, -0.0, 1.0, 5e-324, 2**64 + 1, -(10**40), [], {}),
    {"z": None, "a": [1, 1.0, True, "1"], "é": "é" * 16_000},
    [FLOATS.random() * 10 ** FLOATS.randint(-30, 30) for _ in range(500)],
]
CYCLE: list[object] = []
CYCLE.append(CYCLE)


@dataclasses.dataclass
class Job:
    number: int = 1


class Order(pydantic.BaseModel):
    number: int = 1


@pytest.mark.own_mesh
def test_values_arrive_exactly_as_sent(mesh: Mesh) -> None:
    with (
        homing.sync.connect(mesh["planner"].home) as me,
        homing.sync.connect(mesh["worker"].home) as worker,
        worker.inbox(follow=True) as inbox,
    ):
        with pytest.raises(homing.Timeout):
            inbox.receive(0.01)
        for body in VALUES:
            me.send(worker, body)
        for body in VALUES:
            message = inbox.receive(WAIT)
            assert (repr(message.body), message.sender.address) == (repr(body), me.address)
            message.ack()
        assert list(worker.inbox()) == []


async def test_values_arrive_exactly_as_published(me: Client, worker: Client, service: str) -> None:
    async def is_subscribed() -> None:
        assert service in [each.topic for each in (await me.topics()).subscribers]

    async with worker.subscribe(service) as events:
        await eventually(is_subscribed)
        for body in [*VALUES, "7 \t"]:
            await me.publish(service, body)
            assert repr((await events.receive(WAIT)).body) == repr(body)
        # The other SDKs write the same.
        for text, body in ("[7] \t", [7]), ("[7]", "[7]"), ("[7 \t", "[7 \t"):
            await me.request("POST", "/v1/topics/publish", {"topic": service, "text": text})
            assert (await events.receive(WAIT)).body == body


@pytest.mark.parametrize(
    ("body", "explanation"),
    [
        ({"scores": [0.5, float("nan")]}, r"body\['scores'\]\[1\] is nan"),
        (float("inf"), "is inf"),
        ({1: "one"}, "has the key 1"),
        ([{1, 2}], r"list\(\)"),
        (b"bytes", "base64"),
        (Job(), "asdict"),
        (Order(), "model_dump"),
        (datetime(2030, 1, 1), "isoformat"),
        (CYCLE, "contain itself"),
        ("\ud800", "surrogates"),
    ],
    ids=range(10),
)
async def test_other_values_are_refused(me: Client, body: object, explanation: str) -> None:
    with pytest.raises(homing.Usage, match=explanation):
        await me.send("worker", body)
    with pytest.raises(homing.Usage, match=explanation):
        await me.publish("values", body)
