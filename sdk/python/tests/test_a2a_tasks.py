"""The tasks of an A2A server that closes or moves."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from a2a.client import Client as A2AClient
from a2a.client import ClientConfig
from a2a.helpers import new_task_from_user_message, new_text_message
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler, LegacyRequestHandler
from a2a.server.tasks import (
    InMemoryPushNotificationConfigStore,
    InMemoryTaskStore,
    PushNotificationSender,
    TaskStore,
    TaskUpdater,
)
from a2a.types import (
    AgentCard,
    CancelTaskRequest,
    GetTaskRequest,
    ListTasksRequest,
    Role,
    SendMessageRequest,
    Task,
    TaskState,
)
from a2a.utils.errors import InternalError
from support import Gate, eventually, withdrawn

import homing.a2a
from homing import Client, _a2a_tasks
from homing.testing import Mesh

CARD = AgentCard(name="Work", capabilities={"streaming": True})
FOREVER = 600
"""A shutdown timeout that outlasts a test."""


class Work(AgentExecutor):
    """Finishes its tasks once the gate opens, unless the message says otherwise."""

    def __init__(self) -> None:
        self.gate = Gate()

    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        if not context.current_task:
            await event_queue.enqueue_event(new_task_from_user_message(context.message))
        updater = TaskUpdater(event_queue, context.task_id, context.context_id)
        match context.get_user_input():
            case "ask":
                return await updater.requires_input()
            case "fail":
                raise RuntimeError("as the test intends")
            case "work":
                await updater.start_work()
                await self.gate.hold()
        await updater.complete()

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        await TaskUpdater(event_queue, context.task_id, context.context_id).cancel()


class CommonStore(TaskStore):
    """Stands for a user's own database, which keeps no callers apart."""

    def __init__(self) -> None:
        self.tasks = InMemoryTaskStore(lambda _: "")

    async def save(self, *arguments: Any) -> None:
        await self.tasks.save(*arguments)

    async def get(self, *arguments: Any) -> Any:
        return await self.tasks.get(*arguments)

    async def list(self, *arguments: Any) -> Any:
        return await self.tasks.list(*arguments)

    async def delete(self, *arguments: Any) -> None:
        await self.tasks.delete(*arguments)


def connect(me: Client, service: str, binding: str = "JSONRPC") -> Any:
    config = ClientConfig(streaming=False, supported_protocol_bindings=[binding])
    return homing.a2a.connect(me, f"agent://worker/{service}", config)


async def send(client: A2AClient, text: str, task: Task | None = None, **options: Any) -> Task:
    message = new_text_message(text, role=Role.ROLE_USER)
    if task:
        message.task_id, message.context_id = task.id, task.context_id
    request = SendMessageRequest(message=message, configuration=options)
    replies = [reply async for reply in client.send_message(request)]
    return replies[0].task


async def collect(client: A2AClient, task: Task) -> None:
    while task.status.state != TaskState.TASK_STATE_COMPLETED:
        await asyncio.sleep(0.05)
        task = await client.get_task(GetTaskRequest(id=task.id))


@contextlib.asynccontextmanager
async def closing(server: homing.Server) -> AsyncIterator[asyncio.Task[None]]:
    """Closes a server, which must stay until the block lets it go."""
    server.close()
    closed = asyncio.create_task(server.wait_closed())
    await asyncio.sleep(0.3)  # A server that did not wait would have stopped by now.
    assert not closed.done()
    yield closed
    await closed


@pytest.mark.parametrize("binding", ["JSONRPC", "HTTP+JSON"])
async def test_a_closing_server_answers_everything_but_new_tasks(
    me: Client, worker: Client, service: str, binding: str
) -> None:
    work, card = Work(), AgentCard(name="Work")
    card.supported_interfaces.add(url="http://a/", protocol_binding=binding, protocol_version="1.0")
    server = await homing.a2a.serve(worker, work, card, service=service, shutdown_timeout=FOREVER)
    async with connect(me, service, binding) as client:
        polled = await send(client, "work", return_immediately=True)
        cancelled = await send(client, "work", return_immediately=True)
        question = await send(client, "ask")
    async with closing(server) as closed, connect(me, service, binding) as client:
        with pytest.raises(InternalError, match="shutting down"):
            await send(client, "quick")
        answered = await send(client, "quick", question)
        assert answered.status.state == TaskState.TASK_STATE_COMPLETED
        await client.cancel_task(CancelTaskRequest(id=cancelled.id))
        work.gate.opened.set()
        await asyncio.sleep(1)
        assert not closed.done(), "the result has not been collected"
        await collect(client, polled)
    await withdrawn(me, service)


@pytest.mark.parametrize("kind", [DefaultRequestHandler, LegacyRequestHandler])
async def test_closing_waits_for_a_push_notification(
    me: Client, worker: Client, service: str, kind: type
) -> None:
    class Sender(PushNotificationSender):
        async def send_notification(self, task_id: str, event: Any) -> None:
            if event.status.state == TaskState.TASK_STATE_COMPLETED:
                await delivery.hold()

    work, delivery = Work(), Gate()
    card = AgentCard(name="Work", capabilities={"push_notifications": True})
    configs = InMemoryPushNotificationConfigStore()
    handler = kind(work, InMemoryTaskStore(), card, push_config_store=configs, push_sender=Sender())
    server = await homing.a2a.serve(
        worker, handler, card, service=service, shutdown_timeout=FOREVER
    )
    async with connect(me, service) as client:
        hook = {"url": "http://hook.planner.agent.internal/"}
        await send(client, "work", return_immediately=True, task_push_notification_config=hook)
    async with closing(server) as closed:
        work.gate.opened.set()
        await delivery.entered.wait()
        if kind is DefaultRequestHandler:
            await delivery.open_once_withdrawn(me, service)
            assert not closed.done()
        delivery.opened.set()


async def test_a_server_whose_callers_have_their_results_closes_at_once(
    me: Client, worker: Client, service: str
) -> None:
    async with (
        homing.a2a.serve(worker, Work(), CARD, service=service, shutdown_timeout=FOREVER),
        connect(me, service) as client,
        homing.a2a.connect(me, f"agent://worker/{service}") as streaming,
    ):
        await collect(client, await send(client, "quick", return_immediately=True))
        for each in client, streaming:
            await send(each, "quick")
            await send(each, "ask")
            with pytest.raises(InternalError):
                await send(each, "fail")


async def test_a_result_that_nobody_asks_for_delays_no_shutdown(
    me: Client, worker: Client, service: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with (
        homing.a2a.serve(worker, Work(), CARD, service=service, shutdown_timeout=FOREVER),
        connect(me, service) as client,
    ):
        await send(client, "quick", return_immediately=True)
        later = time.monotonic() + FOREVER
        monkeypatch.setattr(_a2a_tasks, "time", SimpleNamespace(monotonic=lambda: later))


async def test_a_task_is_cut_after_the_shutdown_timeout(
    me: Client, worker: Client, service: str
) -> None:
    async with (
        homing.a2a.serve(worker, Work(), CARD, service=service, shutdown_timeout=0.2),
        connect(me, service) as client,
    ):
        await send(client, "work", return_immediately=True)
    await withdrawn(me, service)


async def test_a_program_with_a_common_store_finishes_its_tasks_but_leaves_requests_to_others(
    me: Client, worker: Client, service: str
) -> None:
    def serve() -> Any:
        handler = DefaultRequestHandler(work, store, CARD)
        options = {"service": service, "shared": True, "shutdown_timeout": FOREVER}
        return homing.a2a.serve(worker, handler, CARD, **options)

    work, store = Work(), CommonStore()
    server = await serve()
    async with connect(me, service) as client:
        task = await send(client, "work", return_immediately=True)
    async with closing(server):
        await work.gate.open_once_withdrawn(me, service)
    async with serve(), connect(me, service) as client:
        await collect(client, task)


@pytest.mark.own_mesh
async def test_after_a_move_only_a_store_that_knows_its_callers_lists_their_tasks(
    mesh: Mesh, me: Client
) -> None:
    class Subclass(InMemoryTaskStore):
        pass

    stores = {
        "official": InMemoryTaskStore(),
        "resolver": InMemoryTaskStore(lambda _: ""),
        "subclass": Subclass(),
        "custom": CommonStore(),
    }

    async def count_tasks(*texts: str) -> list[int]:
        counts = []
        async with mesh["worker"].connect() as worker:
            for service, store in stores.items():
                handler = DefaultRequestHandler(Work(), store, CARD)
                await homing.a2a.serve(worker, handler, CARD, service=service)
                async with await eventually(partial(connect, me, service)) as client:
                    for text in texts:
                        await send(client, text)
                    counts.append(len((await client.list_tasks(ListTasksRequest())).tasks))
        return counts

    assert await count_tasks("quick") == [1, 1, 1, 1]
    mesh["worker"].stop()
    (mesh["worker"].home / "tasks.jsonl").unlink()
    mesh["worker"].move()
    assert await count_tasks() == [1, 0, 0, 0]
