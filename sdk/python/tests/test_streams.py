"""Streams behave alike with two descriptors, with one, and as sessions."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator

import pytest
from support import Accepted, echo

import homing
from homing import Client, _descriptors

Ends = tuple[asyncio.StreamReader, homing.StreamWriter, asyncio.StreamReader, homing.StreamWriter]
DATA = random.Random(1).randbytes(3_000_000)


@pytest.fixture(params=["socket pair", "one descriptor", "session"])
def resume(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> bool:
    monkeypatch.setattr(_descriptors, "are_plentiful", lambda _: request.param != "one descriptor")
    return request.param == "session"


@pytest.fixture
async def ends(me: Client, worker: Client, service: str, resume: bool) -> AsyncIterator[Ends]:
    accepted = Accepted()
    async with worker.serve(service, accepted, resume=resume):
        ends = *await me.open("worker", service, resume=resume), *await accepted.get()
        yield ends
        ends[1].abort()
        ends[3].abort()


async def test_data_returns_unchanged(
    me: Client, worker: Client, service: str, resume: bool
) -> None:
    async with (
        worker.serve(service, echo, resume=resume),
        me.open(worker, service, resume=resume) as (reader, writer),
    ):
        writer.write(DATA)
        writer.write_eof()
        assert await reader.read() == DATA
        assert reader.at_eof()


async def test_closing_after_the_peers_end_sends_an_end(ends: Ends) -> None:
    reader, writer, far_reader, far_writer = ends
    writer.write(b"hello")
    writer.write_eof()
    far_writer.write((await far_reader.read()).upper())
    far_writer.close()
    assert await reader.read() == b"HELLO"


async def test_both_ends_know_their_peer(me: Client, worker: Client, ends: Ends) -> None:
    for writer, other in (ends[1], worker), (ends[3], me):
        assert isinstance(writer, asyncio.StreamWriter)
        expected = {"name": other.name, "address": other.address, "node_id": other.node_id}
        assert writer.get_extra_info("peer").to_json() == expected


async def test_close_delivers_the_buffered_output(ends: Ends) -> None:
    _, writer, far_reader, far_writer = ends
    writer.write(DATA)
    writer.close()
    assert await far_reader.read() == DATA
    far_writer.close()
    await writer.wait_closed()


async def test_close_ends_although_the_peer_keeps_writing(
    me: Client, worker: Client, service: str, resume: bool
) -> None:
    await worker.serve(service, echo, resume=resume)
    _, writer = await me.open("worker", service, resume=resume)
    writer.write(DATA * 2)
    writer.close()
    with contextlib.suppress(homing.StreamBroken):  # The echo is lost.
        await writer.wait_closed()
    assert writer.transport.get_write_buffer_size() == 0


async def test_an_abort_fails_every_kind_of_read(ends: Ends) -> None:
    reader, writer, _, far_writer = ends
    far_writer.write(b"half a li")
    await reader.readexactly(1)
    far_writer.transport.abort()
    reads = reader.readline, reader.read, lambda: reader.read(1), lambda: reader.readexactly(1)
    for call in *reads, writer.drain, writer.wait_closed:
        with pytest.raises(homing.StreamBroken):
            await call()
    assert not reader.at_eof()


async def test_writing_to_a_closed_stream_fails(ends: Ends) -> None:
    _, writer, _, far_writer = ends
    far_writer.close()
    with pytest.raises(ConnectionError):
        for _ in range(100):
            writer.write(DATA)
            await writer.drain()


async def test_a_slow_reader_blocks_the_writer(ends: Ends) -> None:
    _, writer, far_reader, _ = ends
    writer.write(bytes(80_000_000))
    await far_reader.readexactly(1)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(writer.drain(), 0.2)


async def test_a_failing_handler_aborts(
    me: Client, worker: Client, service: str, resume: bool, caplog: pytest.LogCaptureFixture
) -> None:
    async def fail(reader: asyncio.StreamReader, _: object) -> None:
        raise ValueError(await reader.readline())

    async with worker.serve(service, fail, resume=resume):
        reader, writer = await me.open("worker", service, resume=resume)
        writer.write(b"bad input\n")
        with pytest.raises(homing.StreamBroken):
            await reader.read()
    assert "bad input" in caplog.text


async def test_cancelling_the_opener_aborts(
    me: Client, worker: Client, service: str, resume: bool
) -> None:
    async def upload() -> None:
        reader, writer = await me.open("worker", service, resume=resume)
        writer.write(b"the first part\n")
        await reader.read()

    async with worker.serve(service, accepted := Accepted(), resume=resume):
        task = asyncio.create_task(upload())
        reader, _ = await accepted.get()
        await reader.readline()
        task.cancel()
        with pytest.raises(homing.StreamBroken):
            await reader.read()


async def test_both_sides_must_agree_on_resume(
    me: Client, worker: Client, service: str, resume: bool
) -> None:
    async with worker.serve(service, echo, resume=resume):
        with pytest.raises(homing.Usage, match="resume=True"):
            await me.open("worker", service, resume=not resume)


@pytest.mark.own_mesh
async def test_revoking_trust_ends_the_stream(me: Client, ends: Ends) -> None:
    await me.revoke("worker")
    with pytest.raises(homing.PeerNotTrusted):
        await ends[0].read()
