"""Seeded property tests for everything that the SDK parses."""

import asyncio
import contextlib
import dataclasses
import json
import random
import types
import typing
from datetime import UTC, datetime, timedelta
from ipaddress import IPv6Address

import pytest
from support import ROOT, Accepted

import homing
from homing import _frames, models
from homing._frames import POSITION, Kind
from homing._sse import EVENT_BYTES_MAX, EventParser
from homing._urls import route

VECTORS = json.loads((ROOT / "spec/vectors/session.json").read_bytes())
MODELS = [each for each in vars(models).values() if dataclasses.is_dataclass(each)]


@pytest.fixture
def rng() -> random.Random:
    return random.Random(21)


def test_events_do_not_depend_on_chunk_boundaries(rng: random.Random) -> None:
    for _ in range(300):
        events = [(f"e{n}", bytes(rng.choices(b"a: \n\xc3", k=rng.randrange(9)))) for n in range(4)]
        wire = b"".join(
            b":\n\nevent: %s\n: note\ndata: %s\n\n"
            % (name.encode(), data.replace(b"\n", b"\ndata: "))
            for name, data in events
        ).replace(b"\n", rng.choice([b"\n", b"\r\n"]))
        parser, parsed = EventParser(), []
        while wire:
            size = rng.randint(1, 20)
            parsed += parser.feed(wire[:size])
            wire = wire[size:]
        assert parsed == events


def test_an_event_has_a_size_limit() -> None:
    with pytest.raises(homing.LimitReached):
        EventParser().feed(bytes(EVENT_BYTES_MAX + 1))


def test_both_url_forms_name_the_same_route(rng: random.Random) -> None:
    for _ in range(300):
        address = f"[{IPv6Address(bytes([0xFD, *rng.choices([0, 0, 171], k=15)]))}]"
        peer = rng.choice(["gpu-7", "gpu-7.research", "id", address, rng.randbytes(32).hex()])
        service, target = rng.choice(["mcp", "8080"]), rng.choice(["/", "//a", "/a%2F/?b=/c"])
        first = route(f"agent://{peer}/{service}{target}")
        for each in first, route(first.url), route(f"https://{first.host}{target}"):
            assert (each.peer, each.service, each.target) == (peer.strip("[]"), service, target)


@pytest.mark.parametrize("tag", ["gpu", "gpu.lab"])
def test_a_tag_has_a_host_form(tag: str) -> None:
    first = route(f"agent://tag:{tag}/web/a?b")
    assert (first.host, first.as_member) == (f"web.{tag}.tag.agent.internal", None)
    for each in first, route(first.url), route(f"http://{first.host}/a?b"):
        assert (each.peer, each.service, each.target) == (f"tag:{tag}", "web", "/a?b")


def test_the_name_tag_still_serves_an_agent_or_a_fleet() -> None:
    assert route("agent://tag:8080/").url == "agent://tag/8080/"
    assert route("http://web.tag.agent.internal").peer == "tag"
    member = route("http://web.db.tag.agent.internal").as_member
    assert member
    assert (member.peer, member.service) == ("db.tag", "web")


def test_a_card_request_without_a_service_goes_to_a2a() -> None:
    assert route("agent://b/.well-known/agent.json").url == "agent://b/a2a/.well-known/agent.json"


def test_a_malformed_url_is_a_usage_error(rng: random.Random) -> None:
    pieces = [*"[]:/.@?#% é", "a", "80", "99999", ".agent.internal", ".address"]
    for _ in range(3_000):
        url = rng.choice(["agent://", "http://"]) + "".join(rng.choices(pieces, k=rng.randrange(6)))
        with contextlib.suppress(homing.Usage):
            assert route(url).target.startswith("/")


async def read_frame(data: bytes) -> tuple[Kind, bytes]:
    reader = asyncio.StreamReader()
    reader.feed_data(data)
    reader.feed_eof()
    return await _frames.read(reader)


async def test_frames_match_the_vectors() -> None:
    for vector in VECTORS["valid"]:
        assert (
            _frames.encode(*await read_frame(bytes.fromhex(vector["frame"]))).hex()
            == vector["frame"]
        )
    for vector in VECTORS["invalid"]:
        with pytest.raises(_frames.ProtocolError):
            await read_frame(bytes.fromhex(vector["frame"]))


async def test_a_damaged_frame_is_refused_or_round_trips(rng: random.Random) -> None:
    for _ in range(3_000):
        data = bytearray.fromhex(rng.choice(VECTORS["valid"])["frame"])
        data[rng.randrange(len(data))] = rng.choice([0, 1, 2, 7, 8, 255])
        with contextlib.suppress(_frames.ProtocolError, asyncio.IncompleteReadError):
            assert data.startswith(_frames.encode(*await read_frame(data)))


@pytest.mark.parametrize(
    "frames",
    [
        [(Kind.DATA, POSITION.pack(1) + b"gap")],
        [(Kind.ACK, POSITION.pack(1))],
        [(Kind.CLOSE, b"")],
        [(Kind.END, POSITION.pack(0)), (Kind.DATA, POSITION.pack(1) + b"late")],
        [(Kind.DATA, POSITION.pack(n * 16_384) + bytes(16_384)) for n in range(80)],
    ],
)
async def test_a_session_refuses_invalid_sequences(
    me: homing.Client, worker: homing.Client, service: str, frames: list[tuple[Kind, bytes]]
) -> None:
    await worker.serve(service, accepted := Accepted(), resume=True)
    carrier = await me._tunnel.dial("worker", service)
    for frame in (Kind.OPEN, _frames.OPEN.pack(bytes(16), 1, 0, False)), *frames:
        carrier.write(_frames.encode(*frame))
    _, writer = await accepted.get()
    with pytest.raises(homing.StreamBroken, match="violated"):
        await writer.wait_closed()
    carrier.abort()


def arbitrary(hint: typing.Any, rng: random.Random) -> object:
    origin, arguments = typing.get_origin(hint), typing.get_args(hint)
    if origin in (types.UnionType, typing.Union):
        return arbitrary(rng.choice(arguments), rng)
    if origin is typing.Literal:
        return rng.choice([*arguments, "added_later"])
    if origin is list:
        return [arbitrary(arguments[0], rng) for _ in range(rng.randrange(3))]
    if origin is dict:
        return {"key": arbitrary(arguments[1], rng)}
    if hint in MODELS:
        hints = typing.get_type_hints(hint)
        names = [field.name for field in dataclasses.fields(hint) if field.name != "extra"]
        return hint(**{name: arbitrary(hints[name], rng) for name in names})
    if hint is datetime:
        return datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=rng.getrandbits(42))
    return hint(rng.randrange(3)) if hint in (str, int, float, bool) else None


def test_models_round_trip_and_keep_new_fields(rng: random.Random) -> None:
    for model in MODELS * 3:
        value = arbitrary(model, rng)
        wire = json.loads(json.dumps(value.to_json())) | {"added_later": [None]}
        assert model.from_json(wire) == value
        assert model.from_json(wire).to_json() == wire
        with pytest.raises(dataclasses.FrozenInstanceError):
            value.extra = {}


def test_a_time_beyond_pythons_range_is_clamped() -> None:
    event = models.Event.from_json({"at": "30000-01-01T00:00:00.000Z", "kind": "", "message": ""})
    assert event.at.year == 9999


def test_an_unknown_error_code_keeps_its_details() -> None:
    wire = {"code": "added_later", "message": "no", "retryable": True, "retry_after_ms": 1500}
    error = homing.Error.from_json(wire)
    assert (error.code, error.retryable, error.retry_after) == ("added_later", True, 1.5)
