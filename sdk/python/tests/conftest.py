"""One mesh is shared by the tests that leave its daemons and trust alone."""

import gc
import itertools
import os
from collections.abc import AsyncIterator, Generator, Iterator

import pytest

import homing
from homing._harness import VARIABLES
from homing.testing import Mesh

SERVICE_NUMBERS = itertools.count()

# A daemon that `connect(start=True)` starts inherits these.
os.environ.update(VARIABLES)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Function,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Adds the daemons' logs to the report of a failed test."""
    report = yield
    mesh = item.funcargs.get("mesh") if report.failed else None
    if isinstance(mesh, Mesh):
        for agent in mesh:
            for log in agent.home.glob("*.log"):
                text = log.read_text(errors="replace")
                report.sections.append((f"{log.name} of {agent.name}", text))
    return report


@pytest.fixture(scope="session")
def anyio_backend() -> str:
    return "asyncio"


@pytest.fixture(scope="session")
def shared_mesh() -> Iterator[Mesh]:
    with Mesh(names=["planner", "worker"]) as mesh:
        yield mesh


@pytest.fixture
def mesh(request: pytest.FixtureRequest) -> Iterator[Mesh]:
    if request.node.get_closest_marker("own_mesh"):
        with Mesh(names=["planner", "worker"]) as mesh:
            yield mesh
    else:
        yield request.getfixturevalue("shared_mesh")


@pytest.fixture
async def me(mesh: Mesh) -> AsyncIterator[homing.Client]:
    async with mesh["planner"].connect() as client:
        yield client


@pytest.fixture
async def worker(mesh: Mesh) -> AsyncIterator[homing.Client]:
    async with mesh["worker"].connect() as client:
        yield client


@pytest.fixture
def service() -> str:
    """Returns a service name that no other test uses."""
    return f"test-{next(SERVICE_NUMBERS)}"


@pytest.fixture
def small_heap() -> Iterator[None]:
    """Makes `gc.collect()` fast, by hiding the imported libraries from it."""
    gc.freeze()
    yield
    gc.unfreeze()
