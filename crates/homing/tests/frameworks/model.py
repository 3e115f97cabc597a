"""A scripted model for all agents, in the APIs of OpenAI and Google.

The orchestrator's model passes `NAME: QUESTION` to that agent. Any other answers as the agent that
its instructions name, so an answer shows which program gave it.
"""

import json
import re
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

Json = dict[str, Any]


def chunks(agent: str, question: str) -> list[str]:
    """Returns an answer whose chunks end inside words, with text that is easily damaged."""
    end = 'ette  €\n\ndata: "http://127.0.0.1:9000/" \\ 🕊'
    return [f"{agent} on {question}: ", "Pay", " 1", "250", " to", " Ann", end]


class Model(ThreadingHTTPServer):
    def __init__(self, address: str) -> None:
        super().__init__((address, 0), Handler)
        self.url = f"http://{address}:{self.server_port}"
        self.questions: list[str] = []
        self._holds: dict[str, threading.Event] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def hold(self, question: str) -> threading.Event:
        """Pauses the answer to a question until the event is set.

        Two chunks come first, because Mastra sends each only when it has the next.
        """
        return self._holds.setdefault(question, threading.Event())

    def answer(self, instructions: Any, messages: Any) -> Iterator[str]:
        agent = re.findall(r"You are <(.*?)>", json.dumps(instructions))[0]
        question = re.findall(r"question \w+", json.dumps(messages))[-1]
        self.questions.append(question)
        answer = chunks(agent, question)
        yield from answer[:2]
        if question in self._holds:
            self._holds[question].wait()
        yield from answer[2:]


class Handler(BaseHTTPRequestHandler):
    server: Model

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.log_message("%s", json.dumps(request))
        if self.path.endswith("/chat/completions"):
            self.openai(request)
        else:
            self.google(request)

    def openai(self, request: Json) -> None:
        def completion(**choice: object) -> Json:
            return {"id": "1", "created": 0, "model": "scripted", "choices": [choice]}

        answer = self.server.answer(request["messages"][0], request["messages"][-1])
        if not request.get("stream"):
            message = {"role": "assistant", "content": "".join(answer)}
            self.send_json(completion(index=0, message=message, finish_reason="stop"))
            return
        self.begin("text/event-stream")
        for chunk in answer:
            self.send_event(completion(index=0, delta={"content": chunk}))
        self.send_event(completion(index=0, delta={}, finish_reason="stop"))
        self.wfile.write(b"data: [DONE]\n\n")

    def google(self, request: Json) -> None:
        part: Json
        if "transfer_to_agent" in json.dumps(request.get("tools")):
            name = request["contents"][-1]["parts"][0]["text"].partition(":")[0]
            part = {"functionCall": {"name": "transfer_to_agent", "args": {"agent_name": name}}}
        else:
            answer = self.server.answer(request["systemInstruction"], request["contents"])
            part = {"text": "".join(answer)}
        content = {"role": "model", "parts": [part]}
        response = {"candidates": [{"content": content, "finishReason": "STOP"}]}
        if ":streamGenerateContent" in self.path:
            self.begin("text/event-stream")
            self.send_event(response)
        else:
            self.send_json(response)

    def begin(self, content_type: str) -> None:
        self.send_response(200)
        self.send_header("Content-Type", content_type)
        self.end_headers()

    def send_json(self, value: Json) -> None:
        self.begin("application/json")
        self.wfile.write(json.dumps(value).encode())

    def send_event(self, value: Json) -> None:
        self.wfile.write(f"data: {json.dumps(value)}\n\n".encode())

    def log_message(self, format: str, *args: object) -> None:
        with Path("model.log").open("a") as log:
            print(format % args, file=log)
