"""Calls an agent with the A2A SDK: blocking, streaming, with a question, and by polling."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import httpx
from a2a.client import A2ACardResolver, Client, ClientConfig, create_client
from a2a.helpers import get_stream_response_text, new_text_message
from a2a.types.a2a_pb2 import (
    AgentInterface,
    GetTaskRequest,
    Role,
    SendMessageRequest,
    Task,
    TaskState,
)

from marks import record_begun, released

RUNNING = (TaskState.TASK_STATE_SUBMITTED, TaskState.TASK_STATE_WORKING)


def request(kind: str, call: str, task: Task | None = None) -> SendMessageRequest:
    message = new_text_message(f"{kind} {call}", role=Role.ROLE_USER)
    if task is not None:
        message.task_id = task.id
        message.context_id = task.context_id
    return SendMessageRequest(message=message)


async def send(client: Client, message: SendMessageRequest) -> Task:
    [event] = [event async for event in client.send_message(message)]
    return event.task


async def complete(client: Client, kind: str, call: str) -> str:
    task = await send(client, request(kind, call))
    record_begun(call)
    if task.status.state == TaskState.TASK_STATE_INPUT_REQUIRED:
        await released(call)
        task = await send(client, request("answer", call, task))
    while task.status.state in RUNNING:
        await asyncio.sleep(2)
        task = await client.get_task(GetTaskRequest(id=task.id))
    assert task.status.state == TaskState.TASK_STATE_COMPLETED, task.status
    return task.artifacts[0].parts[0].text


async def stream(client: Client, kind: str, call: str) -> str:
    text = ""
    async for event in client.send_message(request(kind, call)):
        record_begun(call)
        text += get_stream_response_text(event)
    return text


@asynccontextmanager
async def connect(
    binding: str, path: str, url: str
) -> AsyncIterator[Callable[[str, str], Awaitable[str]]]:
    async with httpx.AsyncClient(timeout=None) as http:
        card = await A2ACardResolver(http, url).get_agent_card()
        # A card cannot know by which of the many URLs this cell reaches the agent.
        card.supported_interfaces.append(
            AgentInterface(url=url + path, protocol_binding=binding, protocol_version="1.0")
        )

        async def call_agent(kind: str, call: str) -> str:
            if kind == "secret":
                return (await http.get(url + kind)).text
            config = ClientConfig(
                streaming=kind == "progress",
                polling=kind == "task",
                httpx_client=http,
                supported_protocol_bindings=[binding],
            )
            follow = stream if config.streaming else complete
            return await follow(await create_client(card, config), kind, call)

        yield call_agent
