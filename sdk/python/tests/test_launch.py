"""Starting a daemon from a program."""

import json
import shutil
import sys
from pathlib import Path

import pytest
from support import eventually, running

import homing
from homing import Client
from homing.testing import Mesh

SCRIPT = """
import homing, json, sys
options = json.loads(sys.argv[1])
first, second = (homing.sync.connect(start=True, ephemeral=True, **options) for _ in range(2))
assert first.info().pid == second.info().pid
first.wait_online("planner", timeout=60)
print(json.dumps(first.info().to_json()), flush=True)
sys.stdin.read()
"""


@pytest.mark.parametrize(
    "option",
    [{"name": "a"}, {"join": ""}, {"identity": "key"}, {"peers": "a"}, {"ephemeral": True}],
)
def test_options_need_start(option: dict) -> None:
    with pytest.raises(homing.Usage, match="start=True"):
        homing.connect(**option)


@pytest.mark.own_mesh
async def test_a_running_daemon_applies_or_refuses_options(
    mesh: Mesh, me: Client, tmp_path: Path
) -> None:
    agent = mesh["worker"]
    agent.stop()
    with pytest.raises(homing.Usage):
        await homing.connect(agent.home, start=True, name="not a name")
    async with homing.connect(agent.home, start=True, name="started") as started:
        assert (started.name, started.address) == ("started", agent.address)

    for option in {"name": "other"}, {"listen": "127.0.0.2:0"}, {"ephemeral": True}:
        with pytest.raises(homing.AlreadyExists):
            await homing.connect(agent.home, start=True, **option)
    for option in {"join": "garbage"}, {"join": ""}, {"identity": (await me.info()).identity_file}:
        with pytest.raises(homing.Error):
            await homing.connect(agent.home, start=True, **option)

    await me.create_fleet("lab")
    (tmp_path / "token").write_text((await me.invite()).token)
    async with homing.connect(agent.home, start=True, join=tmp_path / "token") as member:
        assert [fleet.name for fleet in (await member.fleets()).fleets] == ["lab"]


@pytest.mark.own_mesh
async def test_an_ephemeral_agent_ends_with_its_killed_program(
    mesh: Mesh, me: Client, worker: Client, tmp_path: Path
) -> None:
    async def is_deleted() -> None:
        assert not Path(info["home"]).exists()

    key = shutil.copy((await worker.info()).identity_file, tmp_path)
    mesh["worker"].stop()
    await me.create_fleet("lab")
    options = {"name": "critic", "identity": key, "listen": "127.0.0.1:0"}
    options |= {"join": (await me.invite()).token, "peers": [(await me.info()).ticket]}
    async with running(None, sys.executable, "-c", SCRIPT, json.dumps(options)) as program:
        info = json.loads(await program.stdout.readline())
        assert (info["name"], info["node_id"]) == ("critic", worker.node_id)
        async with homing.connect(info["home"]) as critic:
            assert (await critic.fleets()).fleets[0].membership.ephemeral
    await eventually(is_deleted)
    assert Path(key).exists()
