"""Asks the ADK orchestrator as its user would, through the HTTP API of `adk api_server`."""

import json
import shlex
import subprocess
import uuid
from collections.abc import Iterator

from hosts import WAIT_LIMIT_SECONDS, Host
from model import Json

# The port that Strands' default card names.
PORT = 9000
ORIGIN = f"http://127.0.0.1:{PORT}"


def post(url: str, body: Json) -> str:
    """Returns the command that posts JSON, and prints the response as it arrives."""
    flags = ["--silent", "--show-error", "--fail-with-body", "--no-buffer"]
    limit = ["--max-time", str(WAIT_LIMIT_SECONDS)]
    return shlex.join(["curl", *flags, *limit, url, "--json", json.dumps(body)])


class Question:
    """A question in a new session, which the orchestrator passes to an agent."""

    def __init__(self, planner: Host, agent: str, text: str) -> None:
        self.agent = agent
        self.task_id = ""
        self._events: list[Json] = []
        session = str(uuid.uuid4())
        planner.run(post(f"{ORIGIN}/apps/planner/users/user/sessions/{session}", {}))
        message = {"role": "user", "parts": [{"text": f"{agent}: {text}"}]}
        request = {"appName": "planner", "userId": "user", "sessionId": session}
        command = post(f"{ORIGIN}/run_sse", {**request, "newMessage": message, "streaming": True})
        self._curl = planner.start(command, subprocess.PIPE)

    def _parts(self) -> Iterator[Json]:
        """Yields the parts that the agent has sent since the last call."""
        assert self._curl.stdout
        for line in self._curl.stdout:
            if not line.startswith(b"data: "):
                continue
            event = json.loads(line.removeprefix(b"data: "))
            assert not {"error", "errorMessage"} & event.keys(), event
            if event["author"] == self.agent:
                self._events.append(event)
                self.task_id = event["customMetadata"]["a2a:task_id"]
                yield from event.get("content", {}).get("parts", [])

    def first_chunk(self) -> str:
        """Waits for the first text that the agent has written."""
        return next(str(part["text"]) for part in self._parts() if "question" in part["text"])

    def answer(self) -> str:
        """Waits for the end, and returns the answer without the agent's progress."""
        list(self._parts())
        assert self._curl.wait() == 0, "see planner.log"
        parts = [part for it in self._events for part in it.get("content", {}).get("parts", [])]
        return "".join(part["text"] for part in parts if not part.get("thought"))
