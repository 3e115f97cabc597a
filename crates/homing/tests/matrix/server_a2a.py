"""An agent on the A2A SDK with both HTTP bindings. Its input is a kind of call and a name."""

from a2a.helpers import new_task_from_user_message, new_text_part
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes, create_rest_routes
from a2a.server.tasks import InMemoryTaskStore, TaskUpdater
from a2a.types.a2a_pb2 import AgentCapabilities, AgentCard
from starlette.applications import Starlette

from marks import record_run, released


class Work(AgentExecutor):
    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        kind, call = context.get_user_input().split()
        record_run(f"{call}-answer" if kind == "answer" else call)
        task = context.current_task
        if task is None:
            assert context.message and kind != "answer"
            task = new_task_from_user_message(context.message)
            await event_queue.enqueue_event(task)
        updater = TaskUpdater(event_queue, task.id, task.context_id)
        if kind == "question":
            await updater.requires_input()
            return
        await updater.start_work()
        await released(call)
        await updater.add_artifact([new_text_part(call)])
        await updater.complete()

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        raise NotImplementedError


def application() -> Starlette:
    card = AgentCard(name="work", version="1", capabilities=AgentCapabilities(streaming=True))
    handler = DefaultRequestHandler(Work(), InMemoryTaskStore(), card)
    routes = [
        *create_agent_card_routes(card),
        *create_jsonrpc_routes(handler, "/rpc"),
        *create_rest_routes(handler, path_prefix="/rest"),
    ]
    return Starlette(routes=routes)
