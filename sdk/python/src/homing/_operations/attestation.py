"""Attestation. A requirement is a string such as `tdx,mrtd=HEX`."""

from .. import errors, models
from .._api import get, post
from .base import (
    Operations,
    Peer,
    identify,
)


class AttestationOperations(Operations):
    async def attestation(self) -> models.AttestationStatus:
        """Returns this agent's evidence, its verdicts on peers, and what services require."""
        return await self._call(models.AttestationStatus, get("/v1/attestation"))

    async def publish_evidence(
        self, *, software: str | None = None, off: bool = False
    ) -> models.PublishedEvidence:
        """Produces and publishes this agent's evidence or, with `off`, withdraws it.

        `software` is a statement from `homing attest sign`, in base64.
        """
        if off and software is not None:
            raise errors.Usage("software cannot be combined with off", hint="pass one of them")
        request = post("/v1/attestation", software=software, off=off)
        return await self._call(models.PublishedEvidence, request)

    async def attest_peer(
        self, peer: Peer, *, require: str | None = None, published: bool = False
    ) -> models.AttestedPeer:
        """Challenges a peer or, with `published`, checks the evidence that its record names.

        A rejection does not raise an exception: check that `state` is `verified`.
        """
        request = post(
            "/v1/attestation/check", peer=identify(peer), require=require, published=published
        )
        return await self._call(models.AttestedPeer, request)

    async def require_evidence(self, service: str | int, require: str | None = None) -> models.Done:
        """Sets the evidence that callers of a service must present; `None` removes the rule."""
        request = post("/v1/attestation/services", service=str(service), require=require)
        return await self._call(models.Done, request)
