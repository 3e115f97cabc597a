"""Two A2A agents on one server, with default cards: `a2a_desk.py PORT-FILE [PROXY]`.

`billing` has the paths of Google ADK. `refunds` has those of Mastra, and does not stream. Each answers
with its name and the message, three letters at a time. If the message is the path of a file, the task
first waits for that file. Push notifications go through PROXY."""

import asyncio
import os
import socket
import sys
from pathlib import Path

import httpx
import uvicorn
from a2a.helpers import new_task_from_user_message, new_text_part
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.tasks import (
    BasePushNotificationSender,
    InMemoryPushNotificationConfigStore,
    InMemoryTaskStore,
    TaskUpdater,
)
from a2a.types.a2a_pb2 import AgentCapabilities, AgentCard, AgentInterface, AgentSkill
from starlette.applications import Starlette
from starlette.routing import BaseRoute

AGENTS = {
    "billing": ("/a2a/billing", "/a2a/billing/.well-known/agent-card.json", "invoices"),
    "refunds": ("/api/a2a/refunds", "/api/.well-known/refunds/agent-card.json", "chargebacks"),
}


class Clerk(AgentExecutor):
    def __init__(self, name: str) -> None:
        self.name = name

    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        task = new_task_from_user_message(context.message)
        await event_queue.enqueue_event(task)
        updater = TaskUpdater(event_queue, task.id, task.context_id)
        await updater.start_work()
        text = context.get_user_input()
        if text.startswith("/"):
            while not Path(text).exists():
                await asyncio.sleep(0.05)
            text = "done"
        answer = f"{self.name}: {text}"
        for at in range(0, len(answer), 3):
            await updater.add_artifact([new_text_part(answer[at : at + 3])], artifact_id="a", append=at > 0)
        await updater.complete()

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        raise NotImplementedError


def routes(name: str, port: int, proxy: str | None) -> list[BaseRoute]:
    path, card_path, skill = AGENTS[name]
    card = AgentCard(
        name=name,
        description=f"Handles {name}",
        version="1",
        supported_interfaces=[
            AgentInterface(url=f"http://localhost:{port}{path}", protocol_binding="JSONRPC", protocol_version="1.0")
        ],
        capabilities=AgentCapabilities(streaming=name == "billing", push_notifications=True, extended_agent_card=True),
        default_input_modes=["text/plain"],
        default_output_modes=["text/plain"],
        skills=[AgentSkill(id=skill, name=skill, description=skill, tags=[skill])],
    )
    hooks = InMemoryPushNotificationConfigStore()
    sender = BasePushNotificationSender(httpx.AsyncClient(proxy=proxy), hooks)
    handler = DefaultRequestHandler(
        Clerk(name), InMemoryTaskStore(), card, push_config_store=hooks, push_sender=sender, extended_agent_card=card
    )
    return [*create_agent_card_routes(card, card_url=card_path), *create_jsonrpc_routes(handler, path)]


def main(port_file: str, proxy: str | None = None) -> None:
    listener = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
    port = listener.getsockname()[1]
    app = Starlette(routes=[route for name in AGENTS for route in routes(name, port, proxy)])
    Path(port_file).write_text(str(port))
    uvicorn.Server(uvicorn.Config(app, log_level="warning")).run(sockets=[listener])


main(*sys.argv[1:])
