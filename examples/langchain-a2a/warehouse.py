"""An A2A agent that answers questions about stock."""

import asyncio

import homing
import homing.a2a
from a2a.helpers import new_text_message
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.events import EventQueue
from a2a.types import AgentCapabilities, AgentCard, AgentSkill, UnsupportedOperationError

STOCK = {"bolts": 420, "nuts": 75}
CARD = AgentCard(
    name="Warehouse",
    description="Knows what is in stock",
    version="1.0.0",
    capabilities=AgentCapabilities(streaming=True),
    default_input_modes=["text/plain"],
    default_output_modes=["text/plain"],
    skills=[AgentSkill(id="stock", name="Stock", description="Counts items", tags=["inventory"])],
)


class Warehouse(AgentExecutor):
    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        question = context.get_user_input().lower()
        found = [f"{count} {item}" for item, count in STOCK.items() if item in question]
        await event_queue.enqueue_event(new_text_message(", ".join(found) or "none in stock"))

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        raise UnsupportedOperationError


async def main() -> None:
    async with homing.connect() as me:
        service = await homing.a2a.serve(me, Warehouse(), CARD, publish=True)
        print(f"serving agent://{me.name}/a2a", flush=True)
        await service.serve_forever()


if __name__ == "__main__":
    asyncio.run(main())
