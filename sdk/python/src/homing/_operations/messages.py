"""Messages, files and topics."""

import asyncio
import dataclasses
from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import Any

from .. import errors, models
from .._api import Request, get, post
from .._feed import Sink, Subscription, follow
from .._values import check_body, event_fields, event_text
from .base import (
    FilePath,
    Operations,
    Peer,
    absolute,
    identify,
    milliseconds,
    poll,
)

ACKS_MAX = 1_024
SEEN_MAX = 16_384
"""Twice the capacity of the inbox."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class BaseMessage(models.InboxMessage):
    _acknowledge: Callable[[], Any] = dataclasses.field(repr=False, compare=False)

    @property
    def sender(self) -> models.PeerSummary:
        """The authenticated sender."""
        return self.from_

    @property
    def body(self) -> Any:
        """The text, the JSON value or the `ReceivedFile` that was sent."""
        return self.file or (self.json if self.text is None else self.text)


class Message(BaseMessage):
    """A received message, which stays in the inbox until it is acknowledged."""

    async def ack(self) -> None:
        """Removes the message from the inbox."""
        await self._acknowledge()


class MessageOperations(Operations):
    async def send_file(
        self, peer: Peer, path: FilePath, *, lifetime: float | None = None
    ) -> models.Sent:
        """Queues a file, which must stay unchanged until it is delivered."""
        request = post(
            "/v1/messages",
            peer=identify(peer),
            file=absolute(path),
            lifetime_ms=milliseconds(lifetime),
        )
        return models.Sent.from_json(await self._with_path(request, "file"))

    async def outbox(self) -> models.OutboxList:
        """Lists undelivered messages."""
        return await self._call(models.OutboxList, get("/v1/outbox"))

    async def outbox_message(self, id: str) -> models.OutboxMessage:
        """Returns the delivery state of a message."""
        return await self._call(models.OutboxMessage, get("/v1/outbox/{}", id))

    async def cancel_message(self, id: str) -> models.Done:
        """Cancels an undelivered message."""
        return await self._call(models.Done, post("/v1/outbox/{}/cancel", id))

    async def topics(self) -> models.TopicList:
        """Lists this agent's subscriptions and subscribers."""
        return await self._call(models.TopicList, get("/v1/topics"))

    async def publish(self, topic: str, text: Any) -> models.Published:
        """Sends an event to the topic's subscribers. Like `send`, it takes text or a JSON value."""
        request = post("/v1/topics/publish", topic=topic, text=event_text(text))
        return await self._call(models.Published, request)

    async def keep_topic(self, topic: str, keep: bool = True) -> models.Done:
        """Adds or removes a durable subscription."""
        return await self._call(models.Done, post("/v1/topics/keep", topic=topic, keep=keep))

    async def send(self, peer: Peer, body: Any, *, lifetime: float | None = None) -> models.Sent:
        """Queues a text or JSON value of up to 32 KiB, and returns once it is on disk.

        A value that would not arrive unchanged, such as bytes or NaN, raises `Usage`.
        The daemon retries for `lifetime` seconds, by default 7 days.
        """
        check_body(body)
        request = post("/v1/messages", peer=identify(peer), lifetime_ms=milliseconds(lifetime))
        request.body["text" if isinstance(body, str) else "json"] = body  # Even `None`.
        return await self._call(models.Sent, request)

    async def wait_delivered(self, id: str, *, timeout: float | None = None) -> None:
        """Waits until the recipient has stored a message. Raises `AgentFailed` if it never will.

        The daemon forgets delivered messages when it restarts, and then reports `NotFound`.
        """

        async def check() -> bool | None:
            message = await self.outbox_message(id)
            if message.state == "failed":
                raise errors.AgentFailed(f"message {id} was not delivered", why=message.why)
            return message.state == "delivered" or None

        await poll(check, timeout, f"the delivery of message {id}")

    def inbox(self, *, from_: Peer | None = None, follow: bool = False) -> Subscription[Message]:
        """Iterates over the unacknowledged messages. With `follow`, also waits for new ones."""
        sender = from_ and identify(from_)

        async def list_unread(put: Sink[Message]) -> None:
            for message in (
                await self._call(models.InboxList, get("/v1/inbox", from_=sender))
            ).messages:
                await put(self._bind(message))

        async def start(put: Sink[Message]) -> asyncio.Task[None]:
            if follow:
                return await self._follow(get("/v1/inbox/events", from_=sender), put)
            return self._tasks.spawn(list_unread(put))

        return Subscription(start)

    def subscribe(
        self, topic: str, *, from_: Peer | None = None, keep: bool = False
    ) -> Subscription[Message]:
        """Follows the events that trusted peers publish to a topic.

        With `keep`, events are stored like messages, even while this program or its daemon is
        down, until you call `keep_topic(topic, False)`. Acknowledge each of them.
        """
        request = get("/v1/topics/events", topic=topic, from_=from_ and identify(from_))

        async def start(put: Sink[Message]) -> asyncio.Task[None]:
            if keep:
                await self.keep_topic(topic)
            return await self._follow(request, put)

        return Subscription(start)

    async def acknowledge(self, messages: Iterable[models.InboxMessage]) -> models.Done:
        """Removes messages from the inbox. One call for many is faster than `ack()` on each."""
        keys = [{"from": message.from_.node_id, "id": message.id} for message in messages]
        changed = False
        for start in range(0, len(keys), ACKS_MAX):
            request = post("/v1/inbox/ack", messages=keys[start : start + ACKS_MAX])
            changed |= (await self._json(request, repeatable=True))["changed"]
        return models.Done(changed=changed)

    async def _follow(self, request: Request, put: Sink[Message]) -> asyncio.Task[None]:
        # A restarted daemon repeats the messages that the program is still working on.
        seen: OrderedDict[tuple[str, str], None] = OrderedDict()

        async def on_event(name: str, data: Any) -> None:
            if name == "message" and (key := (data["from"]["node_id"], data["id"])) not in seen:
                seen[key] = None
                if len(seen) > SEEN_MAX:
                    seen.popitem(last=False)
                await put(self._bind(models.InboxMessage.from_json(data)))

        return await follow(self._api, self._tasks, request, on_event)

    def _bind(self, message: models.InboxMessage) -> Message:
        if message.kind == "event":
            message = dataclasses.replace(message, **event_fields(message.text or ""))
        return Message(**vars(message), _acknowledge=lambda: self.acknowledge([message]))
