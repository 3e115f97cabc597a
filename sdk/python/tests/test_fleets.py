"""Fleets and attestation, beyond the conformance cases."""

from pathlib import Path

import httpx
import pytest
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from support import Accepted, echo, eventually

import homing
from homing import Client
from homing._holders import Holders
from homing._urls import route
from homing.testing import Mesh

pytestmark = pytest.mark.own_mesh


async def test_a_program_joins_at_startup_and_is_known_by_its_tags(mesh: Mesh, me: Client) -> None:
    await me.create_fleet("lab")
    invitation = await me.invite(tags="gpu")
    assert invitation.token not in repr(invitation)
    tags = Route("/", lambda request: PlainTextResponse(request.headers["homing-peer-tags"]))
    await me.serve_asgi("http", Starlette(routes=[tags]))
    await me.serve("raw", accepted := Accepted())
    agent = mesh.add("newcomer")
    agent.stop()

    async with (
        homing.connect(agent.home, start=True, join=invitation.token) as member,
        httpx.AsyncClient(transport=member.transport(), timeout=60) as http,
    ):
        await eventually(lambda: member.open("planner.lab", "raw"))
        _, writer = await accepted.get()
        (membership,) = writer.get_extra_info("fleets")
        assert (membership.fleet, membership.tags) == ("lab", ["gpu"])
        for url in (
            "agent://planner.lab/http",
            "http://planner.lab.agent.internal",
            "http://http.planner.lab.agent.internal",
        ):
            assert (await http.get(url)).text == "gpu"

        async def listed() -> None:
            assert me.node_id in [hit.node_id for hit in (await member.find(fleet="lab")).hits]

        await eventually(listed)


async def test_a_host_name_means_a_member_as_soon_as_its_fleet_is_joined(
    mesh: Mesh, me: Client
) -> None:
    await me.create_fleet("lab")
    invitation = await me.invite(tags="gpu")
    url = route("http://planner.lab.agent.internal", "http")
    holders = Holders()

    async with homing.connect(mesh.add("newcomer").home) as member:
        api = member._tunnel.api
        assert (await holders.route(api, url)).peer == "lab"
        await member.join_fleet(invitation.token)
        assert (await holders.route(api, url)).peer == "planner.lab"


async def test_a_service_admits_only_the_required_evidence(
    mesh: Mesh, me: Client, worker: Client, tmp_path: Path
) -> None:
    async def verified() -> None:
        assert (await me.attest_peer(worker, require="software")).state == "verified"

    async def refused() -> None:
        with pytest.raises(homing.AttestationRejected):
            await worker.open(me, "vault")

    build, statement = homing.find_binary(), tmp_path / "statement"
    mesh["worker"].run("attest", "sign", "--binary", str(build), "--to", str(statement))
    await worker.publish_evidence(software=statement.read_text().strip())
    for service, kind in ("vault", "tdx"), ("builds", "software"):
        await me.require_evidence(service, kind)
        await me.serve(service, echo)

    await eventually(verified)
    await eventually(lambda: worker.open(me, "builds"))
    await eventually(refused)
