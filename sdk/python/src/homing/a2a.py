"""Runs the official A2A SDK's clients and servers through the tunnel. Needs the `a2a` extra."""

from __future__ import annotations

import dataclasses
from typing import Any

import httpx
from a2a.client import Client as A2AClient
from a2a.client import ClientConfig, create_client
from a2a.server.agent_execution import AgentExecutor
from a2a.server.request_handlers import DefaultRequestHandler, RequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.tasks import InMemoryTaskStore
from a2a.types import AgentCard
from google.protobuf.json_format import MessageToJson
from starlette.applications import Starlette

from . import _http
from ._client import Client
from ._operations.services import serving
from ._server import Server
from ._tasks import Opening
from ._urls import Route, route

__all__ = ["connect", "serve"]

TIMEOUT = httpx.Timeout(30, read=300)


def connect(
    me: Client, url: str, config: ClientConfig | None = None, **options: Any
) -> Opening[A2AClient]:
    """Returns the SDK's client for `agent://PEER[/SERVICE]`. The default service is `a2a`.

    Every request goes to that service, whichever host the agent's card names. `options` are passed
    to `a2a.client.create_client`.
    """
    config = config or ClientConfig(supported_protocol_bindings=["JSONRPC", "HTTP+JSON"])

    async def start() -> A2AClient:
        agent = await _http.disambiguate(me._tunnel, route(url, "a2a"))

        def to_agent(requested: str) -> Route:
            return dataclasses.replace(agent, target=_target(requested))

        # The SDK would wrap errors such as `PeerOffline`, so connect once without it.
        (await me._tunnel.connect(agent.peer, agent.service)).abort()
        http = httpx.AsyncClient(transport=_http.Transport(me._tunnel, to_agent), timeout=TIMEOUT)
        try:
            tunnelled = dataclasses.replace(config, httpx_client=http)
            return await create_client(agent.url, tunnelled, **options)
        except BaseException:
            await http.aclose()
            raise

    return Opening(start(), lambda client, _: client.close())


def serve(
    me: Client,
    agent: AgentExecutor | RequestHandler,
    card: AgentCard,
    *,
    service: str = "a2a",
    publish: bool = False,
) -> Opening[Server]:
    """Serves an agent over JSON-RPC at `agent://NAME/SERVICE`.

    A card without interfaces gets one at this agent's permanent address. With `publish`, it also
    becomes the card that `find` searches. An executor's tasks are kept in memory.
    """
    card = AgentCard.FromString(card.SerializeToString())
    if not card.supported_interfaces:
        url = f"http://{route(f'agent://[{me.address}]/{service}').host}/"
        card.supported_interfaces.add(url=url, protocol_binding="JSONRPC", protocol_version="1.0")
    if isinstance(agent, AgentExecutor):
        agent = DefaultRequestHandler(agent, InMemoryTaskStore(), card)
    routes = create_agent_card_routes(card)
    for interface in card.supported_interfaces:
        if interface.protocol_binding == "JSONRPC":
            routes += create_jsonrpc_routes(agent, _target(interface.url).partition("?")[0])

    async def start() -> Server:
        if publish:
            await me.publish_card(MessageToJson(card))
        return await me.serve_asgi(service, Starlette(routes=routes))

    return serving(start())


def _target(url: str) -> str:
    """Returns the path and query that the service sees."""
    parsed = httpx.URL(url)
    return route(url).target if parsed.scheme == "agent" else parsed.raw_path.decode()
