"""Runs the official A2A SDK's clients and servers through the tunnel. Needs the `a2a` extra."""

import asyncio
import contextlib
import dataclasses
import re
from collections.abc import AsyncIterator
from typing import Any, cast

import httpx

from . import _http, errors
from ._client import Client, expect_async
from ._extras import requiring, requiring_version
from ._holders import disambiguate
from ._operations.services import _options, serving
from ._server import SHUTDOWN_SECONDS, Offer, Server
from ._tasks import Opening, countdown
from ._urls import Route, route
from .models import PeerSummary, Target

with (
    requiring_version("homing.a2a", "a2a-sdk", "1.4"),
    requiring("homing.a2a", "'a2a-sdk[http-server]' uvicorn"),
):
    from a2a.auth.user import User
    from a2a.client import Client as A2AClient
    from a2a.client import ClientConfig, create_client
    from a2a.server.agent_execution import AgentExecutor, RequestContext
    from a2a.server.context import ServerCallContext
    from a2a.server.owner_resolver import resolve_user_scope
    from a2a.server.request_handlers import (
        DefaultRequestHandler,
        LegacyRequestHandler,
        RequestHandler,
    )
    from a2a.server.routes import (
        DefaultServerCallContextBuilder,
        create_agent_card_routes,
        create_jsonrpc_routes,
        create_rest_routes,
    )
    from a2a.server.tasks import DatabaseTaskStore, InMemoryTaskStore
    from a2a.types import AgentCard
    from google.protobuf.json_format import MessageToJson
    from starlette.applications import Starlette
    from starlette.requests import Request
    from starlette.routing import BaseRoute, Mount

    from . import _asgi
    from ._a2a_tasks import WatchedHandler

__all__ = ["caller", "connect", "serve"]

BINDINGS = "JSONRPC", "HTTP+JSON"
VERSIONS = re.compile(r"((1\.0|0\.3)(\.\d+)?)?")
"""The protocol versions that the A2A SDK serves. An interface need not name one."""
CLIENT_SETTINGS = "auth", "params", "headers", "cookies", "event_hooks", "follow_redirects"


def connect(
    me: Client, url: str, config: ClientConfig | None = None, **options: Any
) -> Opening[A2AClient]:
    """Returns the SDK's client for `agent://PEER[/SERVICE]`. The default service is `a2a`.

    Every request goes to that service, whichever host the agent's card names. From
    `config.httpx_client` come only settings such as headers, authentication and timeouts. `options`
    are passed to `a2a.client.create_client`. With `tag:TAG` as the peer, each task and context
    stays with the member that began it.
    """
    expect_async(me)
    config = config or ClientConfig(supported_protocol_bindings=list(BINDINGS))
    if config.grpc_channel_factory or set(config.supported_protocol_bindings) - set(BINDINGS):
        raise errors.Usage(
            f"homing.a2a.connect() supports only {' and '.join(BINDINGS)}",
            hint="for gRPC, use the A2A SDK's create_client() with a channel through the gateway",
        )

    async def start() -> A2AClient:
        agent = await disambiguate(me._tunnel.api, route(url, "a2a"))
        # The SDK would wrap errors such as `PeerOffline`, so connect once without it.
        probe = await me._tunnel.connect(agent.peer, agent.service)
        probe.abort()

        def to_agent(requested: str) -> Route:
            return dataclasses.replace(agent, target=_target(requested))

        http = _http_client(_http.Transport(me, {}, to_agent), config.httpx_client)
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
    shared: bool = False,
    shutdown_timeout: float = SHUTDOWN_SECONDS,
    shared_tasks: bool = False,
) -> Opening[Server]:
    """Serves an agent at `agent://NAME/SERVICE`, or refuses a card that promises anything else.

    The card may list JSON-RPC and HTTP+JSON interfaces of versions 1.0 and 0.3. If it has none, it
    gets one at this agent's permanent address. With `publish`, it also becomes the card that `find`
    searches. An executor's tasks are kept in memory, and each caller sees only its own unless
    `shared_tasks` is set. See `Client.serve` for `shared`.

    Closing waits up to `shutdown_timeout` until running tasks have been collected or pushed. It
    answers everything but new tasks meanwhile. With `shared` and a store that is not in memory, it
    leaves all requests to the other programs instead.
    """
    card = _completed(card, route(f"agent://[{expect_async(me).address}]/{service}"))
    _check(card, agent)
    own_handler = None
    if isinstance(agent, AgentExecutor):
        store = InMemoryTaskStore(lambda _: "") if shared_tasks else InMemoryTaskStore()
        agent = own_handler = DefaultRequestHandler(agent, store, card)

    @contextlib.asynccontextmanager
    async def lifespan(_: Starlette) -> AsyncIterator[None]:
        yield
        if own_handler:
            await own_handler.aclose()

    handler = WatchedHandler(agent)
    app = Starlette(routes=_routes(card, cast(RequestHandler, handler)), lifespan=lifespan)
    offer = Offer(service, Starlette.__qualname__, shared, shutdown_timeout)
    options = _options(
        "http",
        keep_host=False,
        unlisted=False,
        shared_tasks=shared_tasks,
        scoped_task_lists=not shared_tasks and _lists_by_caller(agent),
    )
    is_in_memory = isinstance(getattr(agent, "task_store", None), InMemoryTaskStore)

    @contextlib.asynccontextmanager
    async def running() -> AsyncIterator[asyncio.Task[None]]:
        time_left = countdown(shutdown_timeout)
        async with _asgi.running(app, me._api.path.parent, time_left) as path:
            async with me._exposing(offer, Target(kind="unix", path=path), options) as holder:
                yield holder
                if is_in_memory or not shared:
                    await handler.wait_collected(time_left())
            await handler.wait_executed(time_left())

    async def start() -> Server:
        async with contextlib.AsyncExitStack() as on_error:
            server = await on_error.enter_async_context(await me._servers.start(offer, running()))
            if publish:
                await me.publish_card(MessageToJson(card))
            on_error.pop_all()
        return server

    return serving(start())


def caller(context: RequestContext | ServerCallContext) -> PeerSummary:
    """Returns the authenticated agent whose request an executor or handler is answering."""
    user = (context.call_context if isinstance(context, RequestContext) else context).user
    if not isinstance(user, _PeerUser):
        raise errors.PermissionDenied(
            "the caller is not an authenticated agent",
            why="the request did not arrive through homing.a2a.serve()",
        )
    return user.peer


@dataclasses.dataclass(frozen=True)
class _PeerUser(User):
    peer: PeerSummary

    @property
    def is_authenticated(self) -> bool:
        return True

    @property
    def user_name(self) -> str:
        """The node ID, by which the SDK's stores keep callers apart. A name is only a claim."""
        return self.peer.node_id


class _ContextBuilder(DefaultServerCallContextBuilder):
    def build_user(self, request: Request) -> User:
        return _PeerUser(request.scope["peer"])


def _lists_by_caller(handler: Any) -> bool:
    """Returns whether a handler is known to list only the caller's tasks. A subclass may not."""
    if type(handler) not in (DefaultRequestHandler, LegacyRequestHandler):
        return False
    store = handler.task_store
    if type(store) is InMemoryTaskStore:
        store = getattr(store, "_impl", None)
    elif type(store) is not DatabaseTaskStore:
        return False
    return getattr(store, "owner_resolver", None) is resolve_user_scope


def _http_client(transport: _http.Transport, template: Any) -> Any:
    """Returns a client for the transport, with the settings of an httpx or httpx2 one, if any."""
    is_httpx = template is None or isinstance(template, httpx.AsyncClient)
    library = _http.import_library("httpx" if is_httpx else "httpx2")
    http = library.AsyncClient(transport=transport, timeout=_http.TIMEOUT)
    if template:
        for name in CLIENT_SETTINGS:
            setattr(http, name, getattr(template, name))
        if template.timeout != library.Timeout(5):  # The default was not chosen for an agent.
            http.timeout = template.timeout
    return http


def _completed(card: AgentCard, own: Route) -> AgentCard:
    card = AgentCard.FromString(card.SerializeToString())
    if not card.supported_interfaces:
        if card.signatures:
            raise errors.Usage(
                "the card is signed but has no interfaces",
                why="adding one would invalidate its signatures",
                hint=f"add a JSONRPC interface at http://{own.host}/ before signing",
            )
        url = f"http://{own.host}/"
        card.supported_interfaces.add(url=url, protocol_binding="JSONRPC", protocol_version="1.0")
    return card


def _check(card: AgentCard, agent: AgentExecutor | RequestHandler) -> None:
    for interface in card.supported_interfaces:
        binding, version = interface.protocol_binding, interface.protocol_version
        if binding not in BINDINGS or not VERSIONS.fullmatch(version):
            raise errors.Usage(
                f"cannot serve the card's interface {binding!r} of version {version!r}",
                why=f"homing.a2a.serve() supports {' and '.join(BINDINGS)}, versions 1.0 and 0.3",
                hint="remove it from the card, or run your own server and expose() it",
            )
    for capability in "push_notifications", "extended_agent_card":
        if isinstance(agent, AgentExecutor) and getattr(card.capabilities, capability):
            raise errors.Usage(
                f"cannot serve the card's capability {capability}",
                why="an executor alone does not provide it",
                hint="remove it from the card, or pass a DefaultRequestHandler that provides it",
            )


def _routes(card: AgentCard, handler: RequestHandler) -> list[BaseRoute]:
    serves_0_3: dict[tuple[str, str], bool] = {}
    for interface in card.supported_interfaces:
        key = interface.protocol_binding, _target(interface.url).partition("?")[0]
        serves_0_3[key] = serves_0_3.get(key) or not interface.protocol_version.startswith("1.")
    routes: list[BaseRoute] = [*create_agent_card_routes(card)]
    # A mount hides everything below it, so JSON-RPC comes first, and then the longest paths.
    for (binding, path), legacy in sorted(serves_0_3.items(), reverse=True):
        if binding == "JSONRPC":
            routes += create_jsonrpc_routes(handler, path, _ContextBuilder(), legacy)
        else:
            below = create_rest_routes(handler, _ContextBuilder(), legacy)
            routes.append(Mount(path.rstrip("/"), routes=below))
    return routes


def _target(url: str) -> str:
    """Returns the path and query that the service sees."""
    parsed = httpx.URL(url)
    return route(url).target if parsed.scheme == "agent" else parsed.raw_path.decode()
