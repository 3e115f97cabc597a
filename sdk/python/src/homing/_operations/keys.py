"""Working keys, and the retirement of an address."""

from collections.abc import Iterable

from .. import models
from .._api import get, post
from .base import Operations, strings


class KeyOperations(Operations):
    async def key_status(self) -> models.KeyStatus:
        """Returns this agent's key certificate, and what waits for a confirmation."""
        return await self._call(models.KeyStatus, get("/v1/key"))

    async def key_support(self) -> models.KeySupport:
        """Lists the nodes that are too old to learn of a working key."""
        return await self._call(models.KeySupport, get("/v1/key/support"))

    async def confirm_key(
        self, names: Iterable[str] = (), *, all: bool = False
    ) -> models.KeyConfirmation:
        """Confirms what an earlier key has signed for these peers and fleets, or for all."""
        request = post("/v1/key/confirm", names=strings(names), all=all)
        return await self._call(models.KeyConfirmation, request)

    async def publish_retirement(self, record: str) -> models.Retirement:
        """Ends an address for good, given the file of `homing key retire --to` in base64."""
        return await self._call(models.Retirement, post("/v1/key/retire", record=record))
