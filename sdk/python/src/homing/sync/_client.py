"""The blocking client. Its methods take their signatures and logic from the asyncio client."""

# Without this, `inspect.signature` would fail on the names that only type checkers import.
from __future__ import annotations

import functools
import inspect
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Self, cast

from .. import _client, errors
from .._acceptor import CALL
from .._client import Client as Async
from .._server import SHUTDOWN_SECONDS
from .._streams import LIMIT_BYTES
from ._handles import Server, StreamReader, StreamWriter, wrap_events, wrap_messages, wrap_stream
from ._portal import Portal, blocking, current_portal, in_thread, wrapping

if TYPE_CHECKING:
    import httpx
    import httpx2

    from ._http import EitherTransport, Transport


class Client(_client.Identity):
    """An agent, controlled through its daemon. Create one with `connect`."""

    def __init__(self, inner: Async) -> None:
        self._inner, self._info = inner, inner._info

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failed: object, *_: object) -> None:
        self._portal.release(lambda: self._inner.__aexit__(failed))

    def serve(
        self,
        service: str | int,
        handler: Callable[[StreamReader, StreamWriter], object],
        *,
        resume: bool = False,
        limit: int = LIMIT_BYTES,
        shared: bool = False,
        shutdown_timeout: float = SHUTDOWN_SECONDS,
    ) -> Server:
        """Calls `handler(reader, writer)` on a new thread for each incoming stream.

        The stream is closed when the handler returns, and aborted when it raises. The options are
        those of `homing.Client.serve`.
        """
        if inspect.iscoroutinefunction(handler):
            raise errors.Usage(
                "the blocking client cannot run an async handler",
                hint="define it with `def`, or use homing.connect()",
            )

        async def handle(reader: Any, writer: Any) -> None:
            CALL.get().is_threaded = True
            await in_thread(lambda: handler(*wrap_stream(self._portal, (reader, writer))))

        serve = functools.partial(
            self._inner.serve,
            service,
            functools.wraps(handler, ["__qualname__"], [])(handle),
            resume=resume,
            limit=limit,
            shared=shared,
            shutdown_timeout=shutdown_timeout,
        )
        return Server(self._portal, self._portal.run(serve))

    def transport(self) -> EitherTransport:
        """Returns a transport for httpx and httpx2 that reaches agents and refuses other hosts."""
        return cast("EitherTransport", self._transport())

    def httpx(self, **options: Any) -> httpx.Client:
        """Returns `httpx.Client(**options)`, extended to reach agents like the async one."""
        from .._http import client_options, import_library

        client: type[httpx.Client] = import_library("httpx").Client
        return client(**client_options(self._transport(**options), options))

    def httpx2(self, **options: Any) -> httpx2.Client:
        """Works like `httpx`, for the `httpx2` package that openai and anthropic use."""
        from .._http import client_options, import_library

        client: type[httpx2.Client] = import_library("httpx2").Client
        return client(**client_options(self._transport(**options), options))

    @property
    def _portal(self) -> Portal:
        return current_portal()

    def _transport(self, **options: Any) -> Transport:
        from ._http import Transport

        return Transport(self._inner._transport(**options))

    open = wrapping(Async.open, wrap_stream)
    serve_asgi = wrapping(Async.serve_asgi, Server)
    expose_held = wrapping(Async.expose_held, Server)
    inbox = wrapping(Async.inbox, wrap_messages)
    subscribe = wrapping(Async.subscribe, wrap_messages)
    events = wrapping(Async.events, wrap_events)
    follow_calls = wrapping(Async.follow_calls, wrap_events)

    close = blocking(Async.close)

    info = blocking(Async.info)
    version = blocking(Async.version)
    status = blocking(Async.status)
    config = blocking(Async.config)
    netcheck = blocking(Async.netcheck)
    doctor = blocking(Async.doctor)
    drain = blocking(Async.drain)
    drain_status = blocking(Async.drain_status)
    stop = blocking(Async.stop)
    audit_log = blocking(Async.audit_log)
    audit_proof = blocking(Async.audit_proof)
    verify_proof = blocking(Async.verify_proof)
    audit_consistency = blocking(Async.audit_consistency)
    audit_history = blocking(Async.audit_history)
    metrics = blocking(Async.metrics)
    openapi = blocking(Async.openapi)
    request = blocking(Async.request)

    calls = blocking(Async.calls)
    call_proof = blocking(Async.call_proof)
    call_map = blocking(Async.call_map)
    explain = blocking(Async.explain)

    ping = blocking(Async.ping)
    resolve = blocking(Async.resolve)
    find = blocking(Async.find)
    tools = blocking(Async.tools)
    call_tool = blocking(Async.call_tool)
    open_tool_client = wrapping(Async.open_tool_client, wrap_events)
    send_tool_request = blocking(Async.send_tool_request)
    answer_tool_question = blocking(Async.answer_tool_question)
    add_peer = blocking(Async.add_peer)
    aliases = blocking(Async.aliases)
    set_alias = blocking(Async.set_alias)
    card = blocking(Async.card)
    publish_card = blocking(Async.publish_card)
    dht_peers = blocking(Async.dht_peers)
    dht_lookup = blocking(Async.dht_lookup)
    dht_stats = blocking(Async.dht_stats)
    gossip_stats = blocking(Async.gossip_stats)
    wait_online = blocking(Async.wait_online)

    handshake = blocking(Async.handshake)
    pending = blocking(Async.pending)
    approve = blocking(Async.approve)
    reject = blocking(Async.reject)
    revoke = blocking(Async.revoke)
    trust_list = blocking(Async.trust_list)
    trust_reset = blocking(Async.trust_reset)
    trust_show = blocking(Async.trust_show)
    share = blocking(Async.share)
    shares = blocking(Async.shares)
    share_extend = blocking(Async.share_extend)
    share_end = blocking(Async.share_end)
    borrow = blocking(Async.borrow)
    wait_trusted = blocking(Async.wait_trusted)

    key_status = blocking(Async.key_status)
    key_support = blocking(Async.key_support)
    confirm_key = blocking(Async.confirm_key)
    publish_retirement = blocking(Async.publish_retirement)

    stream_outcome = blocking(Async.stream_outcome)
    expose = blocking(Async.expose)
    preview_expose = blocking(Async.preview_expose)
    unexpose = blocking(Async.unexpose)
    save_forward = blocking(Async.save_forward)
    forwards = blocking(Async.forwards)
    remove_forward = blocking(Async.remove_forward)
    restart_service = blocking(Async.restart_service)
    try_service = blocking(Async.try_service)
    service_output = blocking(Async.service_output)
    services = blocking(Async.services)

    send_file = blocking(Async.send_file)
    outbox = blocking(Async.outbox)
    outbox_message = blocking(Async.outbox_message)
    cancel_message = blocking(Async.cancel_message)
    topics = blocking(Async.topics)
    publish = blocking(Async.publish)
    keep_topic = blocking(Async.keep_topic)
    send = blocking(Async.send)
    wait_delivered = blocking(Async.wait_delivered)
    acknowledge = blocking(Async.acknowledge)

    content = blocking(Async.content)
    add_content = blocking(Async.add_content)
    identify_path = blocking(Async.identify_path)
    remove_content = blocking(Async.remove_content)
    references = blocking(Async.references)
    known_references = blocking(Async.known_references)
    publish_reference = blocking(Async.publish_reference)
    resolve_reference = blocking(Async.resolve_reference)
    adopt_references = blocking(Async.adopt_references)
    renew_reference = blocking(Async.renew_reference)
    withdraw_reference = blocking(Async.withdraw_reference)
    keep_reference = blocking(Async.keep_reference)
    take_reference = blocking(Async.take_reference)
    reference_history = blocking(Async.reference_history)
    export_reference = blocking(Async.export_reference)
    publish_content = blocking(Async.publish_content)
    fetch_content = blocking(Async.fetch_content)

    fleets = blocking(Async.fleets)
    create_fleet = blocking(Async.create_fleet)
    join_fleet = blocking(Async.join_fleet)
    fleet_offer = blocking(Async.fleet_offer)
    leave_fleet = blocking(Async.leave_fleet)
    fleet_members = blocking(Async.fleet_members)
    fleet_details = blocking(Async.fleet_details)
    fleet_history = blocking(Async.fleet_history)
    fleet_memberships = blocking(Async.fleet_memberships)
    invite = blocking(Async.invite)
    assign_member = blocking(Async.assign_member)
    remove_member = blocking(Async.remove_member)
    readmit_member = blocking(Async.readmit_member)
    extend_invitation = blocking(Async.extend_invitation)
    close_invitation = blocking(Async.close_invitation)
    revoke_invitation = blocking(Async.revoke_invitation)
    fleet_services = blocking(Async.fleet_services)
    fleet_relays = blocking(Async.fleet_relays)
    add_fleet_relay = blocking(Async.add_fleet_relay)
    remove_fleet_relay = blocking(Async.remove_fleet_relay)
    compact_fleet = blocking(Async.compact_fleet)
    export_fleets = blocking(Async.export_fleets)
    apply_fleet_update = blocking(Async.apply_fleet_update)
    check_fleet_update = blocking(Async.check_fleet_update)
    preview_fleet_change = blocking(Async.preview_fleet_change)
    fleet_policy = blocking(Async.fleet_policy)
    set_fleet_policy = blocking(Async.set_fleet_policy)
    test_fleet_policy = blocking(Async.test_fleet_policy)

    agents = blocking(Async.agents)
    agent = blocking(Async.agent)
    history = blocking(Async.history)
    open_console = blocking(Async.open_console)
    close_console = blocking(Async.close_console)
    start_lab_plan = blocking(Async.start_lab_plan)
    lab_plan = blocking(Async.lab_plan)

    attestation = blocking(Async.attestation)
    publish_evidence = blocking(Async.publish_evidence)
    attest_peer = blocking(Async.attest_peer)
    require_evidence = blocking(Async.require_evidence)


def _connecting[**P](open_client: Callable[P, Awaitable[Async]]) -> Callable[P, Client]:
    @functools.wraps(open_client, assigned=())
    def connect(*args: P.args, **kwargs: P.kwargs) -> Client:
        """Connects to an agent's daemon. The arguments are those of `homing.connect`."""
        return Client(current_portal().run(lambda: open_client(*args, **kwargs)))

    return connect


connect = _connecting(_client.connect)
