"""Explains how to install an optional dependency."""

import contextlib
import importlib.metadata
import re
from collections.abc import Iterator


@contextlib.contextmanager
def requiring(feature: str, packages: str) -> Iterator[None]:
    """Adds the command that installs `packages` to a failed import."""
    try:
        yield
    except ModuleNotFoundError as error:
        message = f"{feature} needs the missing module {error.name}; run: pip install {packages}"
        raise ModuleNotFoundError(message, name=error.name) from error


@contextlib.contextmanager
def requiring_version(feature: str, package: str, oldest: str) -> Iterator[None]:
    """Explains an import that fails because `package` is too old, which a framework may demand."""
    try:
        yield
    except ImportError as error:
        found = next(iter(importlib.metadata.distributions(name=package)), None)
        if not found or _numbers(found.version) >= _numbers(oldest):
            raise
        raise ImportError(
            f"{feature} needs {package} {oldest} or newer, but {found.version} is installed. "
            f"If a framework needs that version, keep it, and use serve_asgi() and httpx() "
            f"instead of {feature}; otherwise run: pip install --upgrade {package}",
            name=error.name,
        ) from error


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]
