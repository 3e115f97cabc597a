"""Explains how to install an optional dependency."""

import contextlib
from collections.abc import Iterator


@contextlib.contextmanager
def requiring(feature: str, packages: str) -> Iterator[None]:
    """Adds the command that installs `packages` to a failed import."""
    try:
        yield
    except ModuleNotFoundError as error:
        message = f"{feature} needs the missing module {error.name}; run: pip install {packages}"
        raise ModuleNotFoundError(message, name=error.name) from error
