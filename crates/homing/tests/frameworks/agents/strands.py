"""An agent as in Strands' quickstart, with the scripted model."""

import os

from strands import Agent
from strands.models.openai import OpenAIModel


def create_agent(context_id: str) -> Agent:
    return Agent(
        name="writer",
        description="Writes reports",
        system_prompt=f"You are <writer {os.environ['RELEASE']}>.",
        model=OpenAIModel(model_id="scripted"),
        callback_handler=None,
    )
