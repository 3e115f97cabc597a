"""The agent in the sandbox. Each line of input names a client, whose stream it prints.

It prints a line for each word, and then one that begins with `end`.
"""

import sys
from collections.abc import Iterator

import anthropic
import httpx2
import openai

URL = "http://{}.vault.research.agent.internal"
GPT = openai.OpenAI(base_url=URL.format("openai"), api_key="dummy", max_retries=0)
CLAUDE = anthropic.Anthropic(base_url=URL.format("anthropic"), api_key="dummy", max_retries=0)


def words(client: str) -> Iterator[str | None]:
    if client == "openai":
        for chunk in GPT.chat.completions.create(model="m", messages=[], stream=True):
            yield chunk.choices[0].delta.content
    else:
        with CLAUDE.messages.stream(model="m", max_tokens=9, messages=[]) as stream:
            yield from stream.text_stream


for line in sys.stdin:
    try:
        for word in words(line.strip()):
            print(word, flush=True)
        print("end", flush=True)
    except (openai.APIStatusError, anthropic.APIStatusError) as error:
        said = error.response
        print("end", said.status_code, [said.reason_phrase, said.headers, said.text], flush=True)
    except (openai.APIError, httpx2.TransportError) as error:
        print("end broken", repr(error), flush=True)
