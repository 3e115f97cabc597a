"""Finding and naming agents."""

import contextlib
from collections.abc import Iterable

from .. import errors, models
from .._api import get, post, target
from .base import (
    Operations,
    Peer,
    identify,
    milliseconds,
    poll,
    strings,
)


class DiscoveryOperations(Operations):
    async def ping(self, peer: Peer, *, timeout: float = 10) -> models.Pong:
        """Measures the round-trip time to a trusted peer."""
        request = post("/v1/ping", peer=identify(peer), timeout_ms=milliseconds(timeout))
        return await self._call(models.Pong, request)

    async def resolve(self, what: Peer, *, timeout: float = 10) -> models.Resolution:
        """Looks up an agent's current verified record."""
        request = post("/v1/resolve", what=identify(what), timeout_ms=milliseconds(timeout))
        return await self._call(models.Resolution, request)

    async def find(
        self,
        query: str = "",
        *,
        tags: Iterable[str] = (),
        skills: Iterable[str] = (),
        protocols: Iterable[str] = (),
        services: Iterable[str] = (),
        fleet: str | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> models.Found:
        """Searches for agents with all the tags, skills and services, and one of the protocols."""
        request = post(
            target("/v1/find", fleet=fleet),
            query=query,
            tags=strings(tags),
            skills=strings(skills),
            protocols=strings(protocols),
            services=strings(services) or None,
            limit=limit,
            timeout_ms=milliseconds(timeout),
        )
        return await self._call(models.Found, request)

    async def add_peer(self, peer: str) -> models.Done:
        """Joins the network through a ticket, `ADDRESS@HOST:PORT` or `HOST:PORT`."""
        return await self._call(models.Done, post("/v1/peers", peer=peer))

    async def aliases(self) -> models.Aliases:
        """Lists aliases and pinned names."""
        return await self._call(models.Aliases, get("/v1/aliases"))

    async def set_alias(self, name: str, peer: Peer | None = None) -> models.Done:
        """Gives a peer a local name. Without a peer, removes the name."""
        request = post("/v1/aliases", name=name, peer=peer and identify(peer))
        return await self._call(models.Done, request)

    async def card(self) -> models.PublishedCard:
        """Returns this agent's published A2A card."""
        return await self._call(models.PublishedCard, get("/v1/card"))

    async def publish_card(self, text: str | None = None, *, url: str | None = None) -> models.Done:
        """Publishes an A2A card, which `find` searches. Without a text, withdraws it."""
        if text is None and url is not None:
            raise errors.Usage(
                "url needs the card's text", hint="pass both, or neither to withdraw"
            )
        return await self._call(models.Done, post("/v1/card", text=text, url=url))

    async def dht_peers(self) -> models.DhtPeers:
        """Returns the DHT routing table."""
        return await self._call(models.DhtPeers, get("/v1/dht/peers"))

    async def dht_lookup(self, key: str, *, timeout: float = 10) -> models.DhtLookup:
        """Traces the lookup of a key in the DHT."""
        request = post("/v1/dht/lookup", key=key, timeout_ms=milliseconds(timeout))
        return await self._call(models.DhtLookup, request)

    async def dht_stats(self) -> models.DhtStats:
        """Returns the DHT's role, estimates and counters."""
        return await self._call(models.DhtStats, get("/v1/dht/stats"))

    async def gossip_stats(self) -> models.GossipStats:
        """Returns the gossip protocol's counters."""
        return await self._call(models.GossipStats, get("/v1/gossip/stats"))

    async def wait_online(self, peer: Peer | None = None, *, timeout: float | None = None) -> None:
        """Waits until this agent is reachable, or until a trusted peer responds."""

        async def check() -> object:
            if peer is None:
                return (await self._call(models.Info, get("/v1/info"))).online or None
            with contextlib.suppress(errors.NotFound):
                return await self.ping(peer, timeout=2)
            return None

        await poll(check, timeout, f"{identify(peer or 'this agent')} to come online")
