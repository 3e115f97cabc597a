"""Keeps an MCP session with the member that began it, while other requests to a tag are spread."""

from collections import OrderedDict
from collections.abc import Mapping

from ._urls import Route

HEADER = "mcp-session-id"
MEMBER_SECONDS = 3
"""How long a request waits for the member that has its session, before it goes to another."""
SESSIONS_MAX = 4_096
"""Sessions that one HTTP client remembers. The one that has been unused longest is dropped."""


class Sessions:
    """The members that have issued MCP session IDs."""

    def __init__(self) -> None:
        self._members: OrderedDict[tuple[str, str, str], str] = OrderedDict()

    def note(self, where: Route, response_headers: Mapping[str, str], node_id: str) -> None:
        """Records who has issued the session in a response, if there is one."""
        if session := response_headers.get(HEADER):
            self._members[where.peer, where.service, session] = node_id
            if len(self._members) > SESSIONS_MAX:
                self._members.popitem(last=False)

    def member(self, where: Route, request_headers: Mapping[str, str]) -> str | None:
        """Returns the node ID of the member that has a request's session."""
        key = where.peer, where.service, request_headers.get(HEADER, "")
        if key in self._members:
            self._members.move_to_end(key)
        return self._members.get(key)
