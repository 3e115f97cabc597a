"""Trust between pairs of agents."""

from collections.abc import Iterable
from typing import Unpack

from .. import errors, models
from .._api import get, post
from .._limits import GrantLimits, encode_limits
from .base import (
    Apply,
    Operations,
    Peer,
    identify,
    milliseconds,
    poll,
    seconds,
    strings,
)


class TrustOperations(Operations):
    async def handshake(
        self,
        peer: Peer,
        *,
        reason: str | None = None,
        services: Iterable[str | int] | None = None,
        lifetime: float | None = None,
        beyond_policy: bool = False,
        limits: GrantLimits | None = None,
        offer: Iterable[str | int] | None = None,
        **apply: Unpack[Apply],
    ) -> models.TrustChange:
        """Requests mutual trust, by default for all services and until it is revoked.

        The peer may use the same services here, unless `offer` names others or is empty. The
        result's `opens` lists them. A renewal repeats the old terms.

        A fellow member gets no more than the fleet's policy allows, unless `beyond_policy` is set.
        `limits` restrict the peer's calls, as in `approve`.
        """
        request = post(
            "/v1/handshake",
            peer=identify(peer),
            reason=reason,
            offer=strings(offer),
            services=strings(services),
            limits=None if limits is None else encode_limits(limits),
            lifetime_s=seconds(lifetime),
            beyond_policy=beyond_policy or None,
            **apply,
        )
        return await self._call(models.TrustChange, request)

    async def pending(self) -> models.Pending:
        """Lists the requests that await a decision."""
        return await self._call(models.Pending, get("/v1/pending"))

    async def approve(
        self,
        peer: Peer,
        *,
        services: Iterable[str | int] | None = None,
        lifetime: float | None = None,
        require: str | None = None,
        beyond_policy: bool = False,
        limits: GrantLimits | None = None,
        terms: str | None = None,
        **apply: Unpack[Apply],
    ) -> models.TrustChange:
        """Approves a request, or changes what a trusted peer may use, which can be `"none"`.

        Pass a request from `pending` as `peer`, or its `terms.id` as `terms`, to approve only what
        it showed. That raises `StaleSequence` if the peer has changed the request since.

        `require` is the evidence that the peer must present, such as `tdx,mrtd=HEX`, or `none`.
        A fellow member gets no more than the fleet's policy allows, unless `beyond_policy` is set.

        With `limits`, such as `{"mcp": {"tools": ["search"], "rate": "10/s"}}`, the peer may use
        only those services and `services`. A service keeps its limits until new ones replace them,
        and `{}` removes them all.
        """
        if terms is None and isinstance(peer, models.PendingRequest) and peer.terms:
            terms = peer.terms.id
        request = post(
            "/v1/approve",
            peer=identify(peer),
            services=strings(services),
            limits=None if limits is None else encode_limits(limits),
            lifetime_s=seconds(lifetime),
            require=require,
            terms=terms,
            beyond_policy=beyond_policy or None,
            **apply,
        )
        return await self._call(models.TrustChange, request)

    async def reject(self, peer: Peer, **apply: Unpack[Apply]) -> models.TrustChange:
        """Rejects a request."""
        return await self._call(
            models.TrustChange, post("/v1/reject", peer=identify(peer), **apply)
        )

    async def revoke(self, peer: Peer, **apply: Unpack[Apply]) -> models.TrustChange:
        """Revokes a peer's trust and resets its streams."""
        return await self._call(
            models.TrustChange, post("/v1/trust/revoke", peer=identify(peer), **apply)
        )

    async def trust_reset(self, peer: Peer, **apply: Unpack[Apply]) -> models.TrustChange:
        """Cancels a grant, rejection or revocation, so that the fleet's policy decides."""
        return await self._call(
            models.TrustChange, post("/v1/trust/reset", peer=identify(peer), **apply)
        )

    async def trust_list(self) -> models.TrustList:
        """Lists the trust state of all peers."""
        return await self._call(models.TrustList, get("/v1/trust"))

    async def trust_show(self, peer: Peer) -> models.TrustShow:
        """Returns the trust state of one peer."""
        return await self._call(models.TrustShow, get("/v1/trust/{}", identify(peer)))

    async def share(
        self,
        service: str | int,
        *,
        lifetime: float | None = None,
        limits: GrantLimits | None = None,
        require: str | None = None,
        **apply: Unpack[Apply],
    ) -> models.NewShare:
        """Creates a line with which one agent can borrow a service, on terms as in `approve`."""
        request = post(
            "/v1/shares",
            service=str(service),
            lifetime_s=seconds(lifetime),
            limits=None if limits is None else encode_limits(limits),
            require=require,
            **apply,
        )
        return await self._call(models.NewShare, request)

    async def shares(self) -> models.Shares:
        """Lists the lent and borrowed services."""
        return await self._call(models.Shares, get("/v1/shares"))

    async def share_extend(
        self, share: str, *, lifetime: float, service: str | None = None, **apply: Unpack[Apply]
    ) -> models.Shares:
        """Gives the one share with this borrower, service or ID a new end."""
        request = post(
            "/v1/shares/extend", share=share, service=service, lifetime_s=seconds(lifetime), **apply
        )
        return await self._call(models.Shares, request)

    async def share_end(
        self, share: str, *, service: str | None = None, **apply: Unpack[Apply]
    ) -> models.Shares:
        """Ends the shares with this borrower, service or ID, and resets their streams."""
        return await self._call(
            models.Shares, post("/v1/shares/end", share=share, service=service, **apply)
        )

    async def borrow(self, line: str, *, timeout: float | None = None) -> models.Shares:
        """Uses a line from `share`. It opens none of this agent's services."""
        request = post("/v1/borrow", line=line, timeout_ms=milliseconds(timeout))
        return await self._call(models.Shares, request)

    async def wait_trusted(self, peer: Peer, *, timeout: float | None = None) -> None:
        """Waits until trust is mutual. Raises `PeerNotTrusted` if the peer rejects the request."""

        async def check() -> bool | None:
            try:
                state = (await self.trust_show(peer)).trust.state
            except errors.NotFound:
                return None
            if state == "rejected_by_peer":
                raise errors.PeerNotTrusted(f"{identify(peer)} rejected the request")
            return state == "mutual" or None

        await poll(check, timeout, f"trust with {identify(peer)}")
