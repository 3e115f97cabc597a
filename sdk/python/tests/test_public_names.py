"""Compares the public names and parameters with public-names.txt, which may only grow."""

import importlib
import inspect
import os
from collections.abc import Iterator

from support import PACKAGE

import homing

FILE = PACKAGE / "public-names.txt"
MODULES = ["", ".a2a", ".mcp", ".models", ".sync", ".testing"]


def describe(path: str, value: object) -> Iterator[str]:
    if inspect.isfunction(value):
        signature = inspect.signature(value)
        parameters = [
            each.replace(annotation=each.empty)
            for each in signature.parameters.values()
            if each.name != "self"
        ]
        yield f"{path}{inspect.Signature(parameters)}"
        return
    yield path
    if not inspect.isclass(value):
        return
    if value is homing.testing.Mesh:
        yield from describe(path, value.__init__)
    bases = [base for base in value.__mro__ if base.__module__.startswith("homing")]
    names = {name for base in bases for name in [*vars(base), *inspect.get_annotations(base)]}
    for common in {homing.Error, homing.models.Model}.intersection(bases[1:]):
        names -= {*vars(common), *inspect.get_annotations(common)}
    for name in names:
        if not name.startswith("_"):
            yield from describe(f"{path}.{name}", getattr(value, name, None))


def public_names() -> Iterator[str]:
    for suffix in MODULES:
        module = importlib.import_module(f"homing{suffix}")
        for name in module.__all__:
            yield from describe(f"{module.__name__}.{name}", getattr(module, name))


def test_public_names_are_kept_and_listed() -> None:
    current, promised = set(public_names()), set(FILE.read_text().splitlines())
    assert not promised - current, "these were removed or changed, which breaks programs"
    if os.environ.get("HOMING_UPDATE_GOLDEN"):
        FILE.write_text("".join(f"{name}\n" for name in sorted(current)))
    else:
        assert not current - promised, "list the new names with HOMING_UPDATE_GOLDEN=1"


def test_the_version_matches_the_package_and_the_daemon() -> None:
    for manifest in PACKAGE / "pyproject.toml", PACKAGE / "../../Cargo.toml":
        assert f'\nversion = "{homing.__version__}"\n' in manifest.read_text()
