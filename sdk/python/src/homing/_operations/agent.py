"""This agent's identity, diagnostics, events and audit log."""

import asyncio
import json
from datetime import UTC, datetime
from typing import Any

from .. import models
from .._api import Request, get, post
from .._feed import Sink, Subscription, follow
from .._model import encode
from .base import (
    Operations,
    Peer,
    identify,
    milliseconds,
)


class AgentOperations(Operations):
    async def info(self) -> models.Info:
        """Returns this agent's identity and addresses."""
        return await self._call(models.Info, get("/v1/info"))

    async def version(self) -> models.Version:
        """Returns the versions of the daemon and its API."""
        return await self._call(models.Version, get("/v1/version"))

    async def status(self, peer: Peer | None = None) -> models.Status:
        """Returns the path, latency and trust state of each peer, or of one."""
        return await self._call(models.Status, get("/v1/status", peer=peer and identify(peer)))

    async def config(self) -> models.ConfigView:
        """Returns the effective settings and their origins."""
        return await self._call(models.ConfigView, get("/v1/config"))

    async def netcheck(self, peer: Peer | None = None) -> models.Netcheck:
        """Checks UDP, NAT and relays, or the path to one peer."""
        return await self._call(models.Netcheck, get("/v1/netcheck", peer=peer and identify(peer)))

    async def doctor(self) -> models.Doctor:
        """Runs the daemon's self-checks."""
        return await self._call(models.Doctor, get("/v1/doctor"))

    async def drain(
        self, *, grace: float | None = None, cancel: bool = False, stop: bool = False
    ) -> models.DrainStatus:
        """Refuses new streams, and waits up to `grace` seconds for running requests.

        Callers go to a replica or wait for a successor. The daemon stays up unless `stop` is set.
        With `cancel`, the agent takes new streams again.
        """
        request = post("/v1/drain", grace_ms=milliseconds(grace), cancel=cancel, stop=stop)
        return await self._call(models.DrainStatus, request)

    async def drain_status(self) -> models.DrainStatus:
        """Returns whether this agent is draining, and how many requests are running."""
        return await self._call(models.DrainStatus, get("/v1/drain"))

    async def stop(self) -> models.Done:
        """Stops the daemon, for all programs that use it."""
        return await self._call(models.Done, post("/v1/stop"))

    async def audit_log(
        self,
        *,
        start: int | None = None,
        limit: int | None = None,
        kind: str | None = None,
        subject: Peer | None = None,
        since: datetime | None = None,
        reverse: bool = False,
    ) -> models.AuditLog:
        """Returns a page of audit entries. Pass its `next` as `start` for the following page."""
        request = get(
            "/v1/audit",
            start=start,
            limit=limit,
            kind=kind,
            subject=subject and identify(subject),
            since=encode(since),
            reverse=json.dumps(reverse),
        )
        return await self._call(models.AuditLog, request)

    async def audit_proof(self, index: int) -> models.AuditProof:
        """Proves one entry. `homing verify` accepts the result of `to_json()`."""
        return await self._call(models.AuditProof, get("/v1/audit/{}/proof", index))

    async def verify_proof(self, proof: models.AuditProof | dict[str, Any]) -> models.VerifiedProof:
        """Verifies any agent's proof, or raises `AuditChainBroken`."""
        request = Request("POST", "/v1/audit/verify", encode(proof))
        return await self._call(models.VerifiedProof, request)

    async def audit_consistency(self, old: int) -> models.AuditConsistency:
        """Proves that the log has only grown since it had `old` entries."""
        return await self._call(models.AuditConsistency, get("/v1/audit/consistency", old=old))

    async def audit_history(self, peer: Peer | None = None) -> models.AuditHistory:
        """Proves every place where this agent has lived, or a peer whose logs it keeps."""
        request = get("/v1/audit/history", peer=peer and identify(peer))
        return await self._call(models.AuditHistory, request)

    async def metrics(self) -> str:
        """Returns the daemon's metrics in the Prometheus text format."""
        return str(await self.request("GET", "/v1/metrics"))

    async def openapi(self) -> dict[str, Any]:
        """Returns the OpenAPI document of the daemon's local API."""
        return dict(await self.request("GET", "/v1/openapi.json"))

    async def request(self, method: str, path: str, body: Any = None) -> Any:
        """Sends a raw request, like `homing api`, and returns the JSON or text of the response."""
        return await self._json(Request(method, path, encode(body)), repeatable=method == "GET")

    def events(self) -> Subscription[models.Event]:
        """Follows the daemon's events.

        Events are not stored, so one of kind `lagged` marks a gap, such as a restart.
        """

        async def start(put: Sink[models.Event]) -> asyncio.Task[None]:
            async def on_event(name: str, data: Any) -> None:
                await put(_gap() if name == "reconnected" else models.Event.from_json(data))

            return await follow(self._api, self._tasks, get("/v1/events"), on_event)

        return Subscription(start)


def _gap() -> models.Event:
    message = "the daemon restarted, so events may be missing"
    return models.Event(at=datetime.now(UTC), kind="lagged", message=message)
