"""The real openai, anthropic and LangChain clients, against a mock model on another agent."""

import asyncio
import contextlib
import gc
from collections.abc import AsyncIterator, Iterator
from types import ModuleType
from typing import Any

import anthropic
import openai
import pytest
from langchain_openai import ChatOpenAI
from model import ANSWER, Model
from support import Accepted, eventually, python_output

import homing
from homing import Client
from homing.testing import Mesh

QUESTION = {"model": "m", "max_tokens": 9, "messages": [{"role": "user", "content": "Hi"}]}
ABANDON_AND_EXIT = """
import homing, sys
def chunks():
    with homing.sync.connect().httpx().stream("POST", sys.argv[1], json=request) as response:
        yield from response.iter_bytes()
request = {"model": "endless", "stream": True}
stream = chunks()
next(stream)
"""


@pytest.fixture
async def model(worker: Client, service: str) -> AsyncIterator[Model]:
    model = Model()
    async with worker.serve_asgi(service, model.app):
        yield model


@pytest.fixture
def blocking(mesh: Mesh) -> Iterator[homing.sync.Client]:
    with homing.sync.connect(mesh["planner"].home) as client:
        yield client


def settings(library: ModuleType, service: str, me: Any, how: str = "httpx2") -> dict[str, Any]:
    """Returns the arguments of a model client that reaches the service in the given way."""
    if how == "transport":
        is_async = isinstance(me, Client)
        default = library.DefaultAsyncHttpxClient if is_async else library.DefaultHttpxClient
        http = default(transport=me.transport())
    else:
        http = getattr(me, how)(verify=False)  # Loading certificates is slow.
    url = f"http://{service}.worker.agent.internal{'/v1' if library is openai else ''}"
    return {"base_url": url, "api_key": "-", "http_client": http}


@pytest.mark.usefixtures("model")
@pytest.mark.parametrize("how", ["httpx", "httpx2", "transport"])
async def test_openai(me: Client, blocking: homing.sync.Client, service: str, how: str) -> None:
    def call() -> None:
        with openai.OpenAI(**settings(openai, service, blocking, how), max_retries=0) as llm:
            assert llm.timeout.read >= openai.DEFAULT_TIMEOUT.read
            chunks = llm.chat.completions.create(**QUESTION, stream=True)
            assert "".join(each.choices[0].delta.content for each in chunks) == ANSWER
            assert llm.chat.completions.create(**QUESTION).choices[0].message.content == ANSWER

    await asyncio.to_thread(call)
    async with openai.AsyncOpenAI(**settings(openai, service, me, how), max_retries=0) as llm:
        assert llm.timeout.read >= openai.DEFAULT_TIMEOUT.read
        chunks = await llm.chat.completions.create(**QUESTION, stream=True)
        assert "".join([each.choices[0].delta.content async for each in chunks]) == ANSWER
        assert (await llm.chat.completions.create(**QUESTION)).choices[0].message.content == ANSWER


@pytest.mark.usefixtures("model")
@pytest.mark.parametrize("how", ["httpx2", "transport"])
async def test_anthropic(me: Client, blocking: homing.sync.Client, service: str, how: str) -> None:
    def call() -> None:
        llm = anthropic.Anthropic(**settings(anthropic, service, blocking, how), max_retries=0)
        assert llm.timeout.read >= anthropic.DEFAULT_TIMEOUT.read
        with llm.messages.stream(**QUESTION) as stream:
            assert stream.get_final_text() == ANSWER
        assert llm.messages.create(**QUESTION).content[0].text == ANSWER

    await asyncio.to_thread(call)
    llm = anthropic.AsyncAnthropic(**settings(anthropic, service, me, how), max_retries=0)
    assert llm.timeout.read >= anthropic.DEFAULT_TIMEOUT.read
    async with llm.messages.stream(**QUESTION) as stream:
        assert await stream.get_final_text() == ANSWER
    assert (await llm.messages.create(**QUESTION)).content[0].text == ANSWER


@pytest.mark.usefixtures("model")
async def test_langchain(me: Client, blocking: homing.sync.Client, service: str) -> None:
    options = settings(openai, service, blocking) | {"http_async_client": me.httpx2(verify=False)}
    llm = ChatOpenAI(model="m", max_retries=0, **options)
    assert (await asyncio.to_thread(llm.invoke, "Hi")).text == ANSWER
    assert await asyncio.to_thread(lambda: "".join(c.text for c in llm.stream("Hi"))) == ANSWER
    assert (await llm.ainvoke("Hi")).text == ANSWER
    assert "".join([chunk.text async for chunk in llm.astream("Hi")]) == ANSWER


@pytest.mark.parametrize("how", ["httpx", "httpx2"])
async def test_a_broken_call_is_retried_and_a_timeout_is_recognised(
    me: Client, worker: Client, service: str, how: str
) -> None:
    await worker.serve(service, accepted := Accepted())
    llm = openai.AsyncOpenAI(**settings(openai, service, me, how), max_retries=1)
    call = asyncio.create_task(llm.chat.completions.create(**QUESTION))
    for _ in range(2):
        reader, writer = await accepted.get()
        await reader.readline()
        writer.abort()
    with pytest.raises(openai.APIConnectionError):
        await call
    impatient = llm.with_options(max_retries=0, timeout=openai.Timeout(60, read=0.05))
    with pytest.raises(openai.APITimeoutError):
        await impatient.chat.completions.create(**QUESTION)


@pytest.mark.usefixtures("small_heap")
async def test_an_unfinished_stream_frees_its_connection(
    mesh: Mesh, me: Client, blocking: homing.sync.Client, service: str, model: Model
) -> None:
    question = {**QUESTION, "model": "endless", "stream": True}
    llm = openai.AsyncOpenAI(**settings(openai, service, me))
    blocking_llm = openai.OpenAI(**settings(openai, service, blocking))

    async def abandon() -> None:
        async for _ in await llm.chat.completions.create(**question):
            break

    async def abandon_blocking() -> None:
        await asyncio.to_thread(lambda: next(blocking_llm.chat.completions.create(**question)))

    async def cancel() -> None:
        async def read() -> None:
            async for _ in await llm.chat.completions.create(**question):
                reading.cancel()

        with contextlib.suppress(asyncio.CancelledError):
            await (reading := asyncio.create_task(read()))

    async def exit_python() -> None:
        url = f"{llm.base_url}chat/completions"
        await python_output(mesh["planner"], "-c", ABANDON_AND_EXIT, url)

    async def has_ended() -> None:
        gc.collect()
        assert model.stream_ended.is_set()

    for leave in abandon, abandon_blocking, cancel, exit_python:
        model.stream_ended.clear()
        await leave()
        await eventually(has_ended)
