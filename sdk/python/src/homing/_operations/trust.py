"""Trust between pairs of agents."""

from __future__ import annotations

from collections.abc import Iterable

from .. import errors, models
from .._api import get, post
from .base import (
    Operations,
    Peer,
    identify,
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
    ) -> models.TrustChange:
        """Requests mutual trust, by default for all services and until it is revoked.

        A fellow member gets no more than the fleet's policy allows, unless `beyond_policy` is set.
        """
        request = post(
            "/v1/handshake",
            peer=identify(peer),
            reason=reason,
            services=strings(services),
            lifetime_s=seconds(lifetime),
            beyond_policy=beyond_policy or None,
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
    ) -> models.TrustChange:
        """Approves a request, or changes what a trusted peer may use.

        `require` is the evidence that the peer must present, such as `tdx,mrtd=HEX`, or `none`.
        A fellow member gets no more than the fleet's policy allows, unless `beyond_policy` is set.
        """
        if require:
            # A daemon without attestation would ignore the condition, so make it fail first.
            await self._json(get("/v1/attestation"), repeatable=True)
        request = post(
            "/v1/approve",
            peer=identify(peer),
            services=strings(services),
            lifetime_s=seconds(lifetime),
            require=require,
            beyond_policy=beyond_policy or None,
        )
        return await self._call(models.TrustChange, request)

    async def reject(self, peer: Peer) -> models.TrustChange:
        """Rejects a request."""
        return await self._call(models.TrustChange, post("/v1/reject", peer=identify(peer)))

    async def revoke(self, peer: Peer) -> models.TrustChange:
        """Revokes a peer's trust and resets its streams."""
        return await self._call(models.TrustChange, post("/v1/trust/revoke", peer=identify(peer)))

    async def trust_reset(self, peer: Peer) -> models.TrustChange:
        """Cancels a grant, rejection or revocation, so that the fleet's policy decides."""
        return await self._call(models.TrustChange, post("/v1/trust/reset", peer=identify(peer)))

    async def trust_list(self) -> models.TrustList:
        """Lists the trust state of all peers."""
        return await self._call(models.TrustList, get("/v1/trust"))

    async def trust_show(self, peer: Peer) -> models.TrustShow:
        """Returns the trust state of one peer."""
        return await self._call(models.TrustShow, get("/v1/trust/{}", identify(peer)))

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
