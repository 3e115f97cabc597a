"""The time limit that reads, handshakes and waits share."""

import asyncio

import pytest

import homing
from homing._tasks import within


async def test_a_timeout_says_what_was_awaited_and_leaves_the_task_usable() -> None:
    with pytest.raises(homing.Timeout, match=r"after 0\.01 s waiting for an answer"):
        await within(0.01, asyncio.Event().wait(), "an answer")
    assert not asyncio.current_task().cancelling()


async def test_a_result_that_is_ready_needs_no_time() -> None:
    items: asyncio.Queue[int] = asyncio.Queue()
    items.put_nowait(7)
    assert await within(0, items.get(), "an item") == 7


@pytest.mark.parametrize("seconds", [None, 60])
async def test_the_daemons_own_timeout_keeps_its_message(seconds: float | None) -> None:
    async def connect() -> None:
        raise homing.Timeout("worker did not answer")

    with pytest.raises(homing.Timeout, match="worker did not answer"):
        await within(seconds, connect(), "the daemon")


async def test_a_cancellation_at_the_deadline_is_not_swallowed() -> None:
    waiting = asyncio.create_task(within(0, asyncio.Event().wait(), "an answer"))
    await asyncio.sleep(0)
    waiting.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiting


async def test_a_cancellation_before_a_limit_of_zero_is_not_swallowed() -> None:
    async def cancelled() -> None:
        asyncio.current_task().cancel()
        await within(0, asyncio.Event().wait(), "an answer")

    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(cancelled())
