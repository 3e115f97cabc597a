"""The web console, and the data that it shows."""

from .. import models
from .._api import get, post
from .base import (
    Operations,
    Peer,
    identify,
    seconds,
)


class ConsoleOperations(Operations):
    async def agents(
        self,
        q: str | None = None,
        *,
        filter: str | None = None,
        fleet: str | None = None,
        tag: str | None = None,
        sort: str | None = None,
        offset: int | None = None,
        limit: int | None = None,
    ) -> models.AgentList:
        """Lists the agents that this node knows, or those that match the text `q`.

        `filter` is `online` or a field of `models.AgentCounts`. `sort` is `name`, `rtt` or `seen`.
        """
        request = get(
            "/v1/agents",
            q=q,
            filter=filter,
            fleet=fleet,
            tag=tag,
            sort=sort,
            offset=offset,
            limit=limit,
        )
        return await self._call(models.AgentList, request)

    async def agent(self, peer: Peer) -> models.AgentDetails:
        """Returns an agent's path, record, card and history."""
        return await self._call(models.AgentDetails, get("/v1/agents/{}", identify(peer)))

    async def history(self) -> models.History:
        """Lists recent changes of paths, locations and trust."""
        return await self._call(models.History, get("/v1/history"))

    async def open_console(
        self, peer: Peer | None = None, *, read_only: bool = False
    ) -> models.ConsoleLink:
        """Creates a one-time link to the web console of this agent or a peer."""
        request = post("/v1/console", peer=peer and identify(peer), read_only=read_only)
        return await self._call(models.ConsoleLink, request)

    async def close_console(self) -> models.Done:
        """Signs all browsers out of the web console."""
        return await self._call(models.Done, post("/v1/console/stop"))

    async def start_lab_plan(
        self,
        agents: int,
        lifetime: float,
        *,
        model: str | None = None,
        audit: bool = False,
        content: bool = False,
        self_contained: bool = False,
        budget: float | None = None,
    ) -> models.PlanRun:
        """Starts `homing lab plan` in the background."""
        request = post(
            "/v1/lab/plan",
            agents=agents,
            lifetime_s=seconds(lifetime),
            model=model,
            audit=audit,
            content=content,
            self_contained=self_contained,
            budget_s=seconds(budget),
        )
        return await self._call(models.PlanRun, request)

    async def lab_plan(self) -> models.PlanRun:
        """Returns the latest plan, which is running until it has a `report` or an `error`."""
        return await self._call(models.PlanRun, get("/v1/lab/plan"))
