"""Fleets. `fleet` is a name or ID, and can be omitted if the agent knows only one."""

from collections.abc import Iterable
from typing import Unpack

from .. import models
from .._api import get, post
from .base import Apply, Operations, Peer, identify, seconds, strings


class FleetOperations(Operations):
    async def fleets(self) -> models.FleetList:
        """Lists the fleets that this agent has joined or can sign for."""
        return await self._call(models.FleetList, get("/v1/fleets"))

    async def create_fleet(
        self, name: str, *, policy: str | None = None, **apply: Unpack[Apply]
    ) -> models.Fleet:
        """Creates a fleet and joins it. Without a TOML policy, all members reach each other."""
        return await self._call(models.Fleet, post("/v1/fleets", name=name, policy=policy, **apply))

    async def join_fleet(
        self,
        token: str,
        *,
        ephemeral: bool = False,
        offer: Iterable[str | int] | None = None,
        **apply: Unpack[Apply],
    ) -> models.Fleet:
        """Joins a fleet. An ephemeral member disappears from lists soon after it stops.

        With `offer`, members may use only those services. The result's `opens` says what is open.
        """
        request = post(
            "/v1/fleets/join", token=token, ephemeral=ephemeral, offer=strings(offer), **apply
        )
        return await self._call(models.Fleet, request)

    async def fleet_offer(
        self,
        services: Iterable[str | int] | None = None,
        *,
        fleet: str | None = None,
        **apply: Unpack[Apply],
    ) -> models.FleetOffer:
        """Says what members can reach here, after limiting it to `services` if they are given."""
        request = post("/v1/fleets/offer", services=strings(services), fleet=fleet, **apply)
        return await self._call(models.FleetOffer, request)

    async def leave_fleet(self, fleet: str | None = None, **apply: Unpack[Apply]) -> models.Done:
        """Leaves a fleet."""
        return await self._call(models.Done, post("/v1/fleets/leave", fleet=fleet, **apply))

    async def fleet_members(self, fleet: str | None = None) -> models.FleetMembers:
        """Lists the known members."""
        return await self._call(models.FleetMembers, get("/v1/fleets/members", fleet=fleet))

    async def fleet_details(self, fleet: str | None = None) -> models.FleetDetails:
        """Lists a fleet's keys, invitations and removals."""
        return await self._call(models.FleetDetails, get("/v1/fleets/details", fleet=fleet))

    async def fleet_history(self, fleet: str | None = None) -> models.FleetHistory:
        """Lists a fleet's signed changes and earlier policies, oldest first."""
        return await self._call(models.FleetHistory, get("/v1/fleets/history", fleet=fleet))

    async def fleet_memberships(self, fleet: str | None = None) -> models.FleetMemberships:
        """Lists the signed memberships that a signer needs to confirm the members."""
        return await self._call(models.FleetMemberships, get("/v1/fleets/memberships", fleet=fleet))

    async def invite(
        self,
        fleet: str | None = None,
        *,
        tags: Iterable[str] = (),
        lifetime: float | None = None,
        uses: int | None = None,
        ephemeral: bool = False,
        name: str | None = None,
        may_use: Iterable[str | int] | None = None,
        may_offer: Iterable[str | int] | None = None,
        membership_lifetime: float | None = None,
        counter: str | None = None,
        relays: Iterable[str] = (),
        peers: Iterable[str] = (),
        window: float | None = None,
        never_expires: bool = False,
        label: str | None = None,
        **apply: Unpack[Apply],
    ) -> models.Invited:
        """Creates a secret invitation token. `homing fleet invite --help` explains the options.

        Agents can join during `window` and then stay, unless `lifetime` ends them with the token.
        The same request with the same `label` returns the same token, and changes nothing.
        """
        request = post(
            "/v1/fleets/invite",
            fleet=fleet,
            tags=strings(tags),
            lifetime_s=seconds(lifetime),
            uses=uses,
            ephemeral=ephemeral,
            name=name,
            may_use=strings(may_use),
            may_offer=strings(may_offer),
            membership_lifetime_s=seconds(membership_lifetime),
            counter=counter,
            relays=strings(relays),
            peers=strings(peers),
            window_s=seconds(window),
            never_expires=never_expires or None,
            label=label,
            **apply,
        )
        return await self._call(models.Invited, request)

    async def extend_invitation(
        self,
        invitation: str,
        *,
        fleet: str | None = None,
        window: float | None = None,
        lifetime: float | None = None,
        never_expires: bool = False,
        **apply: Unpack[Apply],
    ) -> models.ExtendedInvitation:
        """Extends an invitation by its ID or token. It takes one period, counted from now."""
        request = post(
            "/v1/fleets/extend",
            invitation=invitation,
            fleet=fleet,
            window_s=seconds(window),
            lifetime_s=seconds(lifetime),
            never_expires=never_expires,
            **apply,
        )
        return await self._call(models.ExtendedInvitation, request)

    async def close_invitation(
        self, invitation: str, *, fleet: str | None = None, **apply: Unpack[Apply]
    ) -> models.FleetChange:
        """Closes an invitation to new members and keeps the existing ones."""
        request = post("/v1/fleets/close", invitation=invitation, fleet=fleet, **apply)
        return await self._call(models.FleetChange, request)

    async def assign_member(
        self,
        member: Peer,
        *,
        name: str | None = None,
        tags: Iterable[str] | None = None,
        fleet: str | None = None,
        **apply: Unpack[Apply],
    ) -> models.FleetChange:
        """Gives a member another name, other tags or both. `tags=[]` removes all its tags."""
        request = post(
            "/v1/fleets/assign",
            member=identify(member),
            name=name,
            tags=strings(tags),
            fleet=fleet,
            **apply,
        )
        return await self._call(models.FleetChange, request)

    async def remove_member(
        self,
        member: Peer,
        *,
        fleet: str | None = None,
        keep_invitation: bool = False,
        **apply: Unpack[Apply],
    ) -> models.FleetChange:
        """Removes a member and resets its streams. By default, that closes its invitation."""
        request = post(
            "/v1/fleets/remove",
            member=identify(member),
            fleet=fleet,
            keep_invitation=keep_invitation or None,
            **apply,
        )
        return await self._call(models.FleetChange, request)

    async def readmit_member(
        self, member: Peer, *, fleet: str | None = None, **apply: Unpack[Apply]
    ) -> models.FleetChange:
        """Lets a removed member return. It is specified by its node ID."""
        request = post("/v1/fleets/readmit", member=identify(member), fleet=fleet, **apply)
        return await self._call(models.FleetChange, request)

    async def revoke_invitation(
        self,
        invitation: str,
        *,
        fleet: str | None = None,
        stolen: bool = False,
        keep_members: bool = False,
        **apply: Unpack[Apply],
    ) -> models.FleetChange:
        """Revokes an invitation by its ID or token, and removes everyone who used it.

        It also takes the name of a delegate or a trusted relay. The members that a relay confirmed
        stay; if its key was `stolen`, only the listed ones do. A delegate's members stay only with
        `keep_members`.
        """
        request = post(
            "/v1/fleets/revoke",
            invitation=invitation,
            fleet=fleet,
            stolen=stolen or None,
            keep_members=keep_members or None,
            **apply,
        )
        return await self._call(models.FleetChange, request)

    async def fleet_services(self, fleet: str | None = None) -> models.FleetServices:
        """Lists the services of one fleet or of all, with their replicas and health."""
        return await self._call(models.FleetServices, get("/v1/fleets/services", fleet=fleet))

    async def fleet_relays(self, fleet: str | None = None) -> models.FleetRelays:
        """Lists a fleet's relays with their state at this agent."""
        return await self._call(models.FleetRelays, get("/v1/fleets/relays", fleet=fleet))

    async def add_fleet_relay(
        self,
        relay: str,
        *,
        fleet: str | None = None,
        no_check: bool = False,
        **apply: Unpack[Apply],
    ) -> models.FleetChange:
        """Adds a relay by its URL, or replaces the one with the same host and port."""
        request = post("/v1/fleets/relays", relay=relay, fleet=fleet, no_check=no_check, **apply)
        return await self._call(models.FleetChange, request)

    async def remove_fleet_relay(
        self, relay: str, *, fleet: str | None = None, **apply: Unpack[Apply]
    ) -> models.FleetChange:
        """Removes a relay by its URL or its host and port, unless it is the last one."""
        request = post("/v1/fleets/relays/remove", relay=relay, fleet=fleet, **apply)
        return await self._call(models.FleetChange, request)

    async def compact_fleet(
        self,
        fleet: str | None = None,
        *,
        forget_before: float | None = None,
        **apply: Unpack[Apply],
    ) -> models.FleetChange:
        """Folds removals and revocations into snapshots. Forgetting old ones needs `force`."""
        age = seconds(forget_before)
        request = post("/v1/fleets/compact", fleet=fleet, forget_before_s=age, **apply)
        return await self._call(models.FleetChange, request)

    async def export_fleets(self) -> models.FleetLedgers:
        """Exports everything that this agent's fleets have signed."""
        return await self._call(models.FleetLedgers, get("/v1/fleets/export"))

    async def apply_fleet_update(self, update: str, **apply: Unpack[Apply]) -> models.FleetChange:
        """Publishes changes that were signed elsewhere. To undo anything, they need `force`."""
        request = post("/v1/fleets/apply", update=update, **apply)
        return await self._call(models.FleetChange, request)

    async def check_fleet_update(self, update: str) -> models.FleetLosses:
        """Lists the removals, policy and members that an update would undo."""
        return await self._call(models.FleetLosses, post("/v1/fleets/check", update=update))

    async def preview_fleet_change(
        self,
        *,
        policy: str | None = None,
        remove: Peer | None = None,
        revoke: str | None = None,
        away: float | None = None,
        fleet: str | None = None,
        stolen: bool = False,
    ) -> models.FleetPreview:
        """Says what one change would do: a TOML policy, a removal or an invitation's revocation.

        `away` stands for the removal of every member that has not been seen for that many seconds.
        """
        request = post(
            "/v1/fleets/preview",
            policy=policy,
            remove=remove and identify(remove),
            revoke=revoke,
            stolen=stolen or None,
            away_s=seconds(away),
            fleet=fleet,
        )
        return await self._call(models.FleetPreview, request)

    async def fleet_policy(self, fleet: str | None = None) -> models.FleetPolicy:
        """Returns a fleet's access policy."""
        return await self._call(models.FleetPolicy, get("/v1/fleets/policy", fleet=fleet))

    async def set_fleet_policy(
        self, policy: str, *, fleet: str | None = None, **apply: Unpack[Apply]
    ) -> models.FleetChange:
        """Signs and publishes an access policy, given as TOML."""
        request = post("/v1/fleets/policy", policy=policy, fleet=fleet, **apply)
        return await self._call(models.FleetChange, request)

    async def test_fleet_policy(
        self,
        from_: Peer,
        to: Peer,
        service: str | int,
        *,
        fleet: str | None = None,
        policy: str | None = None,
        tool: str | None = None,
        method: str | None = None,
        path: str | None = None,
    ) -> models.PolicyVerdict:
        """Explains whether a member or `tag:TAG` may use a service, optionally under a draft.

        With `tool`, `method` or `path`, it tests that request in place of the whole service.
        """
        request = post(
            "/v1/fleets/policy/test",
            from_=identify(from_),
            to=identify(to),
            service=str(service),
            fleet=fleet,
            policy=policy,
            tool=tool,
            method=method,
            path=path,
        )
        return await self._call(models.PolicyVerdict, request)
