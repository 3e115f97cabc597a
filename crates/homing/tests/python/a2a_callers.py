"""Two callers of one agent, in every binding and version of the official SDK.

`a2a_callers.py PORT-FILE` is the agent, which writes its gRPC port to the file.
`a2a_callers.py HTTP GRPC HTTP GRPC` checks it, given each caller's addresses for it.
`a2a_callers.py HTTP HTTP` checks it with attachments."""

import asyncio
import os
import socket
import sys
import uuid
from collections.abc import Awaitable
from pathlib import Path

import grpc
import httpx
import uvicorn
from a2a.client.transports.base import ClientTransport
from a2a.client.transports.grpc import GrpcTransport
from a2a.client.transports.jsonrpc import JsonRpcTransport
from a2a.client.transports.rest import RestTransport
from a2a.compat.v0_3 import a2a_v0_3_pb2_grpc
from a2a.compat.v0_3.grpc_handler import CompatGrpcHandler
from a2a.compat.v0_3.grpc_transport import CompatGrpcTransport
from a2a.compat.v0_3.jsonrpc_transport import CompatJsonRpcTransport
from a2a.compat.v0_3.rest_transport import CompatRestTransport
from a2a.helpers import new_task_from_user_message
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler, GrpcHandler
from a2a.server.routes import create_jsonrpc_routes, create_rest_routes
from a2a.server.tasks import (
    InMemoryPushNotificationConfigStore,
    InMemoryTaskStore,
    TaskUpdater,
)
from a2a.types import a2a_pb2 as pb
from a2a.types import a2a_pb2_grpc
from a2a.utils.errors import A2AError
from starlette.applications import Starlette

CARD = pb.AgentCard(capabilities={"streaming": True, "push_notifications": True})


class Asker(AgentExecutor):
    """Leaves each task waiting for input."""

    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        if not context.current_task:
            await event_queue.enqueue_event(new_task_from_user_message(context.message))
        await TaskUpdater(event_queue, context.task_id, context.context_id).requires_input()

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        await TaskUpdater(event_queue, context.task_id, context.context_id).cancel()


async def serve(port_file: str) -> None:
    configs = InMemoryPushNotificationConfigStore()
    handler = DefaultRequestHandler(Asker(), InMemoryTaskStore(), CARD, push_config_store=configs)
    server = grpc.aio.server()
    a2a_pb2_grpc.add_A2AServiceServicer_to_server(GrpcHandler(handler), server)
    a2a_v0_3_pb2_grpc.add_A2AServiceServicer_to_server(CompatGrpcHandler(handler), server)
    written = Path(port_file + ".tmp")
    written.write_text(str(server.add_insecure_port("127.0.0.1:0")))
    await server.start()
    routes = create_jsonrpc_routes(handler, "/", enable_v0_3_compat=True)
    routes += create_rest_routes(handler, enable_v0_3_compat=True)
    listener = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
    written.rename(port_file)
    await uvicorn.Server(uvicorn.Config(Starlette(routes=routes), log_level="warning")).serve([listener])


def transports(web: str, rpc: str) -> list[ClientTransport]:
    """Returns those of version 0.3, and then those of 1.0."""
    url = f"http://{web}"
    old = httpx.AsyncClient(timeout=None, trust_env=False)
    new = httpx.AsyncClient(timeout=None, trust_env=False, headers={"A2A-Version": "1.0"})
    channel = grpc.aio.insecure_channel(rpc, [("grpc.enable_http_proxy", 0)])
    return [
        CompatJsonRpcTransport(old, CARD, url),
        CompatRestTransport(old, CARD, url),
        CompatGrpcTransport(channel, CARD),
        JsonRpcTransport(new, CARD, url),
        RestTransport(new, CARD, url),
        GrpcTransport(channel, CARD),
    ]


def message(**ids: str) -> pb.SendMessageRequest:
    said = pb.Message(message_id=str(uuid.uuid4()), role=pb.ROLE_USER, parts=[{"text": "hello"}], **ids)
    return pb.SendMessageRequest(message=said)


def uses(client: ClientTransport, task: str) -> list[Awaitable[object]]:
    config = {"task_id": task, "id": "hook"}
    return [
        client.get_task(pb.GetTaskRequest(id=task)),
        anext(client.subscribe(pb.SubscribeToTaskRequest(id=task))),
        client.send_message(message(task_id=task)),
        client.create_task_push_notification_config(pb.TaskPushNotificationConfig(url="http://hook.invalid", **config)),
        client.get_task_push_notification_config(pb.GetTaskPushNotificationConfigRequest(**config)),
        client.list_task_push_notification_configs(pb.ListTaskPushNotificationConfigsRequest(task_id=task)),
        client.delete_task_push_notification_config(pb.DeleteTaskPushNotificationConfigRequest(**config)),
        client.cancel_task(pb.CancelTaskRequest(id=task)),
    ]


async def listed(client: ClientTransport) -> set[str]:
    found: set[str] = set()
    token = ""
    for _ in range(20):
        page = await client.list_tasks(pb.ListTasksRequest(page_size=5, page_token=token))
        found |= {task.id for task in page.tasks}
        if not (token := page.next_page_token):
            break
    return found


async def check(*addresses: str) -> None:
    pairs = list(zip(transports(*addresses[:2]), transports(*addresses[2:]), strict=True))
    owners, guests = set(), set()
    for owner, guest in pairs:
        task = (await owner.send_message(message())).task
        for refused, allowed in zip(uses(guest, task.id), uses(owner, task.id), strict=True):
            (error,) = await asyncio.gather(refused, return_exceptions=True)
            assert isinstance(error, A2AError), (guest, refused, error)
            await allowed
        for client, tasks in (owner, owners), (guest, guests):
            later = (await anext(client.send_message_streaming(message(context_id=task.context_id)))).task
            assert (later.context_id == task.context_id) == (client is owner), client
            tasks.add(later.id)
        owners.add(task.id)
    for owner, guest in pairs[3:]:
        assert (await listed(owner), await listed(guest)) == (owners, guests), owner


async def attach(*addresses: str) -> None:
    """Sends a file whose base64 exceeds 16 MiB, before and after another caller has a task."""
    owner, guest = (transports(web, web)[3] for web in addresses)
    file = os.urandom(14_000_000)

    async def send(client: ClientTransport, **ids: str) -> pb.Task:
        request = message(**ids)
        request.message.parts.add(raw=file)
        task = (await client.send_message(request)).task
        assert task.history[0].parts[1].raw == file
        return task

    first = await send(owner)
    theirs = (await guest.send_message(message())).task
    second = await send(owner, context_id=theirs.context_id)
    assert second.context_id != theirs.context_id
    (error,) = await asyncio.gather(send(owner, task_id=theirs.id), return_exceptions=True)
    assert isinstance(error, A2AError) and "not found" in str(error).lower(), error
    page = await owner.list_tasks(pb.ListTasksRequest(history_length=1))
    assert {task.id: task.history[0].parts[1].raw == file for task in page.tasks} == {first.id: True, second.id: True}
    assert await listed(guest) == {theirs.id}


asyncio.run({2: serve, 3: attach, 5: check}[len(sys.argv)](*sys.argv[1:]))
