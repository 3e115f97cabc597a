"""The base class of the exceptions in `homing.errors`."""

from collections.abc import Mapping
from typing import Any

_CLASSES: dict[str, type[Error]] = {}


class Error(Exception):
    """An error from the daemon's catalogue. Each known code has a subclass."""

    message: str
    """What failed."""
    why: str | None
    """The cause, if it is known."""
    hint: str | None
    """A suggested next step."""
    code: str = "internal"
    """The stable identifier, such as `peer_offline`."""
    retryable: bool = False
    """Whether the same call may succeed later without intervention."""
    retry_after: float | None = None
    """The seconds to wait before a retry, if the daemon said so."""

    def __init__(self, message: str, *, why: str | None = None, hint: str | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.why = why
        self.hint = hint

    def __init_subclass__(cls) -> None:
        if "code" in vars(cls):
            _CLASSES.setdefault(cls.code, cls)

    def __str__(self) -> str:
        why = f": {self.why}" if self.why else ""
        hint = f" (hint: {self.hint})" if self.hint else ""
        return self.message + why + hint

    @staticmethod
    def from_json(value: Mapping[str, Any]) -> Error:
        """Converts a `homing.error/v1` object. An unknown code yields a plain `Error`."""
        kind = _CLASSES.get(value["code"], Error)
        error = kind(value["message"], why=value.get("why"), hint=value.get("hint"))
        error.code = value["code"]
        error.retryable = value.get("retryable", kind.retryable)
        if (delay_ms := value.get("retry_after_ms")) is not None:
            error.retry_after = delay_ms / 1000
        return error
