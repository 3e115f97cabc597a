"""A LangChain agent that consults a peer's A2A agent."""

import argparse
import asyncio

import homing
import homing.a2a
from a2a.helpers import get_stream_response_text, new_text_message
from a2a.types import Role, SendMessageRequest
from langchain.agents import create_agent
from scripted_model import ScriptedModel


async def main(peer: str, question: str, model: str | None) -> None:
    async with homing.connect() as me, homing.a2a.connect(me, f"agent://{peer}/a2a") as warehouse:

        async def ask_warehouse(question: str) -> str:
            """Asks the warehouse what is in stock."""
            request = SendMessageRequest(message=new_text_message(question, role=Role.ROLE_USER))
            replies = warehouse.send_message(request)
            return "".join([get_stream_response_text(reply) async for reply in replies])

        agent = create_agent(model or ScriptedModel(), tools=[ask_warehouse])
        result = await agent.ainvoke({"messages": [("user", question)]})
        print(result["messages"][-1].text)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("peer")
    parser.add_argument("question")
    parser.add_argument("--model", help="a LangChain model as PROVIDER:NAME [default: scripted]")
    asyncio.run(main(**vars(parser.parse_args())))
