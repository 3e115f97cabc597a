"""An agent as in ADK's quickstart. Variables lead its model's requests to the scripted one."""

import os

from google.adk.agents import Agent

root_agent = Agent(
    name="billing",
    description="Pays invoices",
    instruction=f"You are <billing {os.environ['RELEASE']}>.",
)
