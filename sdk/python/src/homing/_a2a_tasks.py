"""Keeps an A2A server open until its callers have the results of their tasks."""

import asyncio
import contextlib
import dataclasses
import time
from collections import OrderedDict
from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import Any

from a2a.server.context import ServerCallContext
from a2a.server.events import Event
from a2a.server.request_handlers import RequestHandler
from a2a.types import (
    CancelTaskRequest,
    GetTaskRequest,
    Message,
    SendMessageRequest,
    SubscribeToTaskRequest,
    Task,
    TaskPushNotificationConfig,
    TaskState,
    TaskStatusUpdateEvent,
)
from a2a.utils.errors import InternalError

from . import errors
from ._tasks import backoff, within

RUNNING = TaskState.TASK_STATE_SUBMITTED, TaskState.TASK_STATE_WORKING
OPEN_MAX = 4_096
"""The tasks that are remembered. The one that was asked about longest ago is forgotten."""


@dataclasses.dataclass
class _OpenTask:
    """A task that was running when its caller last heard of it."""

    context: ServerCallContext
    is_pushed: bool
    asked_at: float = dataclasses.field(default_factory=time.monotonic)


class WatchedHandler:
    """Passes requests to a handler, and notes what each caller has been told about its tasks."""

    def __init__(self, handler: RequestHandler) -> None:
        self._handler = handler
        self._open: OrderedDict[str, _OpenTask] = OrderedDict()
        self._starting = 0
        """The requests that are about to return a running task."""
        self._is_closing = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._handler, name)

    async def on_message_send(
        self, params: SendMessageRequest, context: ServerCallContext
    ) -> Task | Message:
        self._admit(params)
        self._starting += params.configuration.return_immediately
        try:
            result = await self._handler.on_message_send(params, context)
        finally:
            self._starting -= params.configuration.return_immediately
        self._on_reply(result, params, context)
        return result

    async def on_message_send_stream(
        self, params: SendMessageRequest, context: ServerCallContext
    ) -> AsyncGenerator[Event]:
        self._admit(params)
        events, id = self._handler.on_message_send_stream(params, context), ""
        try:
            async with contextlib.aclosing(events):
                async for event in events:
                    id = id or _task_id(event)
                    self._on_reply(event, params, context)
                    yield event
        except Exception:
            self._open.pop(id, None)  # The error is the caller's result.
            raise

    async def on_subscribe_to_task(
        self, params: SubscribeToTaskRequest, context: ServerCallContext
    ) -> AsyncGenerator[Event]:
        events = self._handler.on_subscribe_to_task(params, context)
        async with contextlib.aclosing(events):
            async for event in events:
                self._on_told(event)
                yield event

    async def on_get_task(self, params: GetTaskRequest, context: ServerCallContext) -> Task | None:
        self._on_told(task := await self._handler.on_get_task(params, context))
        return task

    async def on_cancel_task(
        self, params: CancelTaskRequest, context: ServerCallContext
    ) -> Task | None:
        self._on_told(task := await self._handler.on_cancel_task(params, context))
        return task

    async def on_create_task_push_notification_config(
        self, params: TaskPushNotificationConfig, context: ServerCallContext
    ) -> TaskPushNotificationConfig:
        config = await self._handler.on_create_task_push_notification_config(params, context)
        if task := self._open.get(params.task_id):
            task.is_pushed = True
        return config

    async def wait_collected(self, timeout: float) -> None:
        """Refuses new tasks, and waits until no caller has to ask for a result any more."""

        # A caller may never return for its result. If it has been silent for a whole timeout, it
        # is not expected within the next one, so an idle server closes at once.
        # Test: `test_a_result_that_nobody_asks_for_delays_no_shutdown`.
        async def is_needed() -> bool:
            for id, task in reversed(list(self._open.items())):
                is_polled = not task.is_pushed and time.monotonic() - task.asked_at < timeout
                if is_polled or await self._is_running(id, task):
                    return True
                self._open.pop(id, None)
            return bool(self._starting or self._open)

        async def refuse_while_needed() -> bool:
            needed = await is_needed()
            self._is_closing |= needed
            return needed

        await _while(refuse_while_needed, timeout)

    async def wait_executed(self, timeout: float) -> None:
        """Waits until the handler has finished its tasks, and sent their notifications."""

        # The store shows a result before it is pushed, and the A2A SDK has no public way to await
        # that. Its lock is held until all events of a request have been delivered.
        # Test: `test_closing_waits_for_a_push_notification`.
        async def is_executing() -> bool:
            try:
                tasks = self._active_task_registry._active_tasks.values()
                return any(task._request_lock.locked() for task in tasks)
            except AttributeError:
                return any([await self._is_running(*each) for each in list(self._open.items())])

        await _while(is_executing, timeout)

    def _admit(self, params: SendMessageRequest) -> None:
        if self._is_closing and not params.message.task_id:
            raise InternalError("the agent is shutting down and takes no new tasks; try again soon")

    def _on_reply(
        self, event: Event, params: SendMessageRequest, context: ServerCallContext
    ) -> None:
        if id := _task_id(event):
            task = self._open.setdefault(id, _OpenTask(context, is_pushed=False))
            task.is_pushed |= params.configuration.HasField("task_push_notification_config")
            self._on_told(event)
            if len(self._open) > OPEN_MAX:
                self._open.popitem(last=False)

    def _on_told(self, event: Event | None) -> None:
        if not isinstance(event, Task | TaskStatusUpdateEvent):
            return
        if (id := _task_id(event)) not in self._open:
            return
        if event.status.state in RUNNING:
            self._open[id].asked_at = time.monotonic()
            self._open.move_to_end(id)
        else:
            del self._open[id]

    async def _is_running(self, id: str, task: _OpenTask) -> bool:
        try:
            request = GetTaskRequest(id=id, history_length=0)
            found = await self._handler.on_get_task(request, task.context)
        except Exception:  # noqa: BLE001
            # The task is gone, or its store is down. Neither may break the shutdown.
            return False
        return found is not None and found.status.state in RUNNING


def _task_id(event: Event) -> str:
    """Returns the ID of the task whose state the event reports, if any."""
    if isinstance(event, TaskStatusUpdateEvent):
        return event.task_id
    return event.id if isinstance(event, Task) else ""


async def _while(condition: Callable[[], Awaitable[bool]], timeout: float) -> None:
    async def wait() -> None:
        delays = backoff()
        while await condition():
            await asyncio.sleep(next(delays))

    with contextlib.suppress(errors.Timeout):
        await within(timeout, wait(), "running tasks")
