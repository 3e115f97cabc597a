"""Times messages and events under load, beside Redis with a sync for each write."""

import os
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import quantiles
from typing import Any

from homing.testing import Agent

from clients import Api, Redis, post

SECONDS = 3
PACE = 1_000
"""The messages a second of a paced run."""
CONNECTIONS = 8
"""A sender waits for the disk, so it keeps several requests under way."""
ACKNOWLEDGED_AT_ONCE = 32
ONE_BY_ONE = 300


def processor_seconds(*pids: int) -> float:
    """Returns the time that the present threads of these processes have run."""
    files = [file for pid in pids for file in Path(f"/proc/{pid}/task").glob("*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in files) / 1e9


def acknowledge(api: Api, messages: list[Any]) -> None:
    """Takes messages out of the inbox."""
    names = [{"from": message["from"]["node_id"], "id": message["id"]} for message in messages]
    post(api, "/v1/inbox/ack", {"messages": names})


def flood(sender: Agent, path: str, fields: dict[str, str], pace: int | None) -> tuple[int, int]:
    """Sends for a while, and returns how many were accepted and how many refused."""
    began = time.monotonic()

    def send(_: int) -> tuple[int, int]:
        api, accepted, refused = Api(sender.home), 0, 0
        while (now := time.monotonic()) < began + SECONDS:
            try:
                post(api, path, {**fields, "text": str(now)})
                accepted += 1
            except AssertionError:
                refused += 1
            if pace:
                due = began + (accepted + refused) * CONNECTIONS / pace
                time.sleep(max(0, due - time.monotonic()))
        return accepted, refused

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        accepted, refused = zip(*pool.map(send, range(CONNECTIONS)), strict=True)
    return sum(accepted), sum(refused)


def receive(receiver: Agent, events: Iterator[Any], waits: list[float]) -> None:
    """Notes how long each message has taken, until one says `end`."""
    api, unread = Api(receiver.home), []
    for message in events:
        is_last = message["text"] == "end"
        if not is_last:
            waits.append(time.monotonic() - float(message["text"]))
        unread.append(message)
        if message["kind"] == "text" and (is_last or len(unread) >= ACKNOWLEDGED_AT_ONCE):
            acknowledge(api, unread)
            unread.clear()
        if is_last:
            return


def load(sender: Agent, receiver: Agent, kind: str, pace: int | None) -> str:
    """Returns the row of one run."""
    feed, path, fields = {
        "messages": ("/v1/inbox/events", "/v1/messages", {"peer": receiver.name}),
        "events": ("/v1/topics/events?topic=load", "/v1/topics/publish", {"topic": "load"}),
    }[kind]
    follower, waits = Api(receiver.home), list[float]()
    events = follower.events(feed)
    next(events)
    texts = (event for event in events if "text" in event)
    reader = threading.Thread(target=receive, args=(receiver, texts, waits))
    reader.start()

    time.sleep(0.5)
    accepted, refused = flood(sender, path, fields, pace)
    while sender.run("outbox")["messages"]:
        time.sleep(0.1)
    post(Api(sender.home), path, {**fields, "text": "end"})
    reader.join()
    follower.close()

    label = f"{kind}, {f'paced at {pace:,}' if pace else 'at full speed'}"
    slow = quantiles(waits, n=100)[-1] * 1e3
    return (
        f"{label:28}{accepted / SECONDS:10,.0f}{refused:9}{accepted - len(waits):6}{slow:10.0f} ms"
    )


def cost(once: Callable[[], object], *pids: int) -> float:
    """Returns the processor time of one message, in µs."""
    before = processor_seconds(*pids)
    for _ in range(ONE_BY_ONE):
        once()
    return (processor_seconds(*pids) - before) / ONE_BY_ONE * 1e6


def report(sender: Agent, receiver: Agent, redis: Redis, redis_pid: int) -> None:
    """Prints the rates, and the cost of a message that is sent, taken and acknowledged alone."""
    print(f"\n{'':28}{'a second':>10}{'refused':>9}{'lost':>6}{'99 % within':>13}")
    for kind in ("messages", "events"):
        for pace in (PACE, None):
            print(load(sender, receiver, kind, pace), flush=True)

    out, back = Api(sender.home), Api(receiver.home)
    inbox = Api(receiver.home).events("/v1/inbox/events")
    next(inbox)
    redis("XGROUP", "CREATE", "jobs", "all", "$", "MKSTREAM")

    def through_homing() -> None:
        post(out, "/v1/messages", {"peer": receiver.name, "text": "hello"})
        acknowledge(back, [next(inbox)])

    def through_redis() -> None:
        redis("XADD", "jobs", "*", "text", "hello")
        [[_, [[name, _]]]] = redis("XREADGROUP", "GROUP", "all", "me", "STREAMS", "jobs", ">")
        redis("XACK", "jobs", "all", name)

    daemons = [int((agent.home / "daemon.pid").read_text()) for agent in (sender, receiver)]
    os.sync()
    ours, theirs = cost(through_homing, *daemons), cost(through_redis, redis_pid)
    print(f"\nprocessor time for a message: {ours:.0f} µs; Redis: {theirs:.0f} µs")
