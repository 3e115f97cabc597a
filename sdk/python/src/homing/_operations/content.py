"""Files and folders stored by hash, and the references that point to them."""

from collections.abc import Callable, Iterable
from typing import Unpack

from .. import models
from .._api import get, post
from .base import (
    Apply,
    FilePath,
    Operations,
    Peer,
    absolute,
    excluding,
    milliseconds,
    peers,
    seconds,
)


class ContentOperations(Operations):
    async def content(self) -> models.ContentList:
        """Lists the stored files."""
        return await self._call(models.ContentList, get("/v1/content"))

    async def add_content(
        self, path: FilePath, *, exclude: Iterable[str] = ()
    ) -> models.AddedContent:
        """Stores a copy of a file or folder and serves it to trusted peers."""
        request = post("/v1/content", path=absolute(path), **excluding(exclude))
        return models.AddedContent.from_json(await self._with_path(request, "path"))

    async def identify_path(self, path: FilePath, *, deep: bool = False) -> models.PathIdentity:
        """Finds out which file a path means to the daemon, which may have other mounts."""
        request = post("/v1/paths/identify", path=absolute(path), deep=deep or None)
        return await self._call(models.PathIdentity, request)

    async def remove_content(self, cid: str, **apply: Unpack[Apply]) -> models.Done:
        """Removes a stored file. The last copy of a reference's content needs `force`."""
        return await self._call(models.Done, post("/v1/content/rm", cid=cid, **apply))

    async def references(self) -> models.ReferenceList:
        """Lists this agent's references and those it keeps for others."""
        return await self._call(models.ReferenceList, get("/v1/references"))

    async def known_references(self) -> models.ReferenceList:
        """Lists the references as they were last counted, without asking any keeper."""
        return await self._call(models.ReferenceList, get("/v1/references/known"))

    async def publish_reference(
        self,
        name: str,
        value: str,
        *,
        lifetime: float | None = None,
        ttl: float | None = None,
        keepers: Iterable[Peer] | None = None,
        wait: bool = True,
    ) -> models.Reference:
        """Points a reference to a CID or IPNS name. Omitted options keep their values."""
        request = post(
            "/v1/references",
            name=name,
            value=value,
            lifetime_s=seconds(lifetime),
            ttl_s=seconds(ttl),
            keepers=peers(keepers),
            no_wait=not wait or None,
        )
        return await self._call(models.Reference, request)

    async def resolve_reference(
        self, reference: str, *, timeout: float = 10
    ) -> models.ReferenceResolution:
        """Looks up the latest version of `NAME`, `AGENT/NAME` or an IPNS name."""
        request = post(
            "/v1/references/resolve", reference=reference, timeout_ms=milliseconds(timeout)
        )
        return await self._call(models.ReferenceResolution, request)

    async def adopt_references(self, name: str | None = None) -> models.ReferenceList:
        """Takes over the references of earlier hosts with this agent's name and tags."""
        return await self._call(models.ReferenceList, post("/v1/references/adopt", name=name))

    async def renew_reference(self, name: str) -> models.Reference:
        """Signs and announces a reference again."""
        return await self._call(models.Reference, post("/v1/references/renew", name=name))

    async def withdraw_reference(self, name: str, **apply: Unpack[Apply]) -> models.Reference:
        """Withdraws a reference permanently. If that deletes its content, it needs `force`."""
        request = post("/v1/references/withdraw", name=name, **apply)
        return await self._call(models.Reference, request)

    async def keep_reference(
        self, reference: str, keep: bool = True, **apply: Unpack[Apply]
    ) -> models.Done:
        """Starts or stops keeping another agent's reference. Deleting content needs `force`."""
        request = post("/v1/references/keep", reference=reference, keep=keep, **apply)
        return await self._call(models.Done, request)

    async def take_reference(self, signed: str) -> models.Done:
        """Imports and announces a reference that was signed elsewhere, given in base64."""
        return await self._call(models.Done, post("/v1/references/take", signed=signed))

    async def reference_history(self, name: str) -> models.ReferenceHistory:
        """Lists the past values of a reference."""
        return await self._call(models.ReferenceHistory, get("/v1/references/history", name=name))

    async def export_reference(self, reference: str) -> models.ReferenceRecord:
        """Returns the signed record of a known reference."""
        request = get("/v1/references/export", reference=reference)
        return await self._call(models.ReferenceRecord, request)

    async def publish_content(
        self,
        name: str,
        path: FilePath,
        *,
        keepers: Iterable[Peer] | None = None,
        copies: int | None = None,
        wait: bool | None = None,
        force: bool = False,
        lifetime: float | None = None,
        ttl: float | None = None,
        progress: Callable[[models.PublishProgress], object] | None = None,
        exclude: Iterable[str] = (),
    ) -> models.Reference:
        """Stores a file or folder as the next version of a reference.

        `keepers` are agents or tags that keep copies; omitted, they stay the same. The version is
        published only once they have it on disk, unless `wait` is false. If it is true, having no
        keepers is an error. `exclude` leaves names, paths or patterns out of a folder, and `force`
        lets an empty folder replace a version. The last `progress` counts the files, and has any
        warnings.
        """
        request = post(
            "/v1/content/publish",
            name=name,
            path=absolute(path),
            keepers=peers(keepers),
            copies=copies,
            wait=wait or None,
            no_wait=wait is False or None,
            force=force or None,
            lifetime_s=seconds(lifetime),
            ttl_s=seconds(ttl),
            **excluding(exclude),
        )
        done = await self._with_path(request, "path", models.PublishProgress.from_json, progress)
        return models.Reference.from_json(done)

    async def fetch_content(
        self,
        what: str,
        *,
        folder_to: FilePath | None = None,
        force: bool = False,
        from_: Iterable[Peer] = (),
        max_size_bytes: int | None = None,
        progress: Callable[[models.FetchProgress], object] | None = None,
        exact: bool = False,
    ) -> models.Fetched:
        """Downloads and verifies a CID or reference, trying the peers in `from_` first.

        A folder goes to the directory `folder_to`; `force` lets it replace files there that no
        fetch has written, and `exact` also removes all others. A file stays at `path` in the store,
        and must not be modified. Calling this again resumes an interrupted download.
        """
        request = post(
            "/v1/content/fetch",
            what=what,
            from_=peers(from_),
            max_size_bytes=max_size_bytes,
            folder_to=None if folder_to is None else absolute(folder_to),
            force=force or None,
            exact=exact or None,
        )
        done = await self._with_path(request, "folder_to", models.FetchProgress.from_json, progress)
        return models.Fetched.from_json(done)
