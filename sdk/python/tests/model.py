"""A mock model server that speaks enough of OpenAI's and Anthropic's APIs for their clients."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterable

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response, StreamingResponse
from starlette.routing import Route, WebSocketRoute
from starlette.websockets import WebSocket

WORDS = "Hello", " world"
ANSWER = "".join(WORDS)


class Model:
    """Pauses before each part of its answer. The model named `endless` never finishes a stream."""

    def __init__(self, pause: float = 0.01) -> None:
        self.pause = pause
        self.stream_ended = asyncio.Event()
        self.app = Starlette(
            routes=[
                Route("/v1/models", lambda _: JSONResponse({"data": [{"id": ANSWER}]})),
                Route("/v1/chat/completions", self._openai, methods=["POST"]),
                Route("/v1/messages", self._anthropic, methods=["POST"]),
                WebSocketRoute("/v1/realtime", self._realtime),
            ]
        )

    async def _openai(self, request: Request) -> Response:
        def completion(key: str, text: str) -> dict:
            choice = {"index": 0, key: {"role": "assistant", "content": text}}
            return {"id": "1", "created": 1, "model": "m", "choices": [choice]}

        events = [f"data: {json.dumps(completion('delta', word))}" for word in WORDS]
        return await self._answer(request, completion("message", ANSWER), events, ["data: [DONE]"])

    async def _anthropic(self, request: Request) -> Response:
        def event(kind: str, **fields: object) -> str:
            return f"event: {kind}\ndata: {json.dumps({'type': kind, 'index': 0, **fields})}"

        usage = {"input_tokens": 1, "output_tokens": 1}
        message = {"id": "1", "type": "message", "role": "assistant", "model": "m", "usage": usage}
        events = [
            event("message_start", message={**message, "content": []}),
            event("content_block_start", content_block={"type": "text", "text": ""}),
            *(event("content_block_delta", delta={"type": "text_delta", "text": w}) for w in WORDS),
        ]
        whole = {**message, "content": [{"type": "text", "text": ANSWER}]}
        ending = [event("content_block_stop"), event("message_stop")]
        return await self._answer(request, whole, events, ending)

    async def _realtime(self, socket: WebSocket) -> None:
        await socket.accept()
        await socket.send_text(f"{WORDS[0]} {socket.scope['peer'].name}")
        await socket.close()

    async def _answer(
        self, request: Request, whole: dict, events: Iterable[str], ending: Iterable[str]
    ) -> Response:
        async def stream() -> AsyncIterator[str]:
            try:
                for event in events:
                    yield f"{event}\n\n"
                    await asyncio.sleep(self.pause)
                if body["model"] == "endless":
                    await asyncio.Event().wait()
                yield "".join(f"{event}\n\n" for event in ending)
                await asyncio.sleep(0.01)  # The client sees the last event before the body's end.
            finally:
                self.stream_ended.set()

        if (body := await request.json()).get("stream"):
            return StreamingResponse(stream(), media_type="text/event-stream")
        await asyncio.sleep(self.pause)
        return JSONResponse(whole)
