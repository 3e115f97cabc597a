"""A FastMCP server for both generations of MCP, with the tasks of 2026-07-28."""

import os
from datetime import timedelta

from fastmcp import Context, FastMCP
from fastmcp.server.elicitation import AcceptedElicitation
from fastmcp.utilities.tasks import TaskConfig
from fastmcp_tasks import TasksExtension
from mcp_types import ElicitRequest, ElicitRequestFormParams, ElicitResult, InputRequiredResult

from marks import record_run, released

FORM = {"type": "object", "properties": {"value": {"type": "string"}}}

server = FastMCP("work")
server.add_extension(
    TasksExtension(url="memory://", concurrency=100, minimum_check_interval=timedelta(seconds=2))
)


@server.tool
async def secret(call: str) -> str:
    record_run(call)
    return call


@server.tool
async def plain(call: str) -> str:
    record_run(call)
    return call


@server.tool
async def progress(call: str, context: Context) -> str:
    record_run(call)
    await context.report_progress(1, 2)
    await released(call)
    return call


@server.tool
async def question(call: str, context: Context) -> str | InputRequiredResult:
    if context.input_responses:
        return take_answer(call, context)
    record_run(call)
    assert context.request_context
    if context.request_context.protocol_version >= "2026":
        return ask(call)
    answer = await context.elicit(call, str)
    assert isinstance(answer, AcceptedElicitation)
    return answer.data


@server.tool(task=TaskConfig(mode="optional", poll_interval=timedelta(seconds=3)))
async def task(call: str, context: Context) -> str | InputRequiredResult:
    if context.input_responses:
        return take_answer(call, context)
    record_run(call)
    await released(call)
    return ask(call)


def ask(call: str) -> InputRequiredResult:
    request = ElicitRequest(params=ElicitRequestFormParams(message=call, requested_schema=FORM))
    return InputRequiredResult(input_requests={"answer": request}, request_state=str(os.getpid()))


def take_answer(call: str, context: Context) -> str:
    record_run(f"{call}-answer")
    assert context.request_state == str(os.getpid()), "another server asked this question"
    [response] = (context.input_responses or {}).values()
    assert isinstance(response, ElicitResult) and response.content
    return str(response.content["value"])
