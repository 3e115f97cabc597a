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


def extends(current: str, promised: str) -> bool:
    """Returns whether a signature only adds optional keyword parameters to a promised one."""
    before, after = (each[:-1].replace("(", ", ", 1).split(", ") for each in (promised, current))
    if [each for each in after if each in before] != before:
        return False
    keywords = after[after.index("*") :] if "*" in after else []
    if keywords and not set(keywords) & set(before):
        after = [each for each in after if each != "*"]
    optional = [each for each in keywords if "=" in each] + [each for each in after if "**" in each]
    return all(each in before or each in optional for each in after)


def test_public_names_are_kept_and_listed() -> None:
    current, promised = set(public_names()), set(FILE.read_text().splitlines())
    broken = [old for old in promised - current if not any(extends(new, old) for new in current)]
    assert not broken, "these were removed or changed, which breaks programs"
    if os.environ.get("HOMING_UPDATE_GOLDEN"):
        FILE.write_text("".join(f"{name}\n" for name in sorted(current | promised)))
    else:
        assert not current - promised, "list the new names with HOMING_UPDATE_GOLDEN=1"


def test_only_optional_keywords_may_be_added() -> None:
    assert extends("f(a, *, b=(), c=1, **options)", "f(a, *, b=(), **options)")
    assert extends("f(a, **options)", "f(a)")
    for changed in "f(a, *, b=2)", "f(a, *, b=1, c)", "f(a, c=1, *, b=1)", "g(a, *, b=1)":
        assert not extends(changed, "f(a, *, b=1)")


def test_the_version_matches_the_package_and_the_daemon() -> None:
    for manifest in PACKAGE / "pyproject.toml", PACKAGE / "../../Cargo.toml":
        assert f'\nversion = "{homing.__version__}"\n' in manifest.read_text()
