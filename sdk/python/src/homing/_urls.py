"""Maps URLs to peers and services. Host names follow docs/reference/gateway.md."""

import re
from dataclasses import dataclass
from urllib.parse import urljoin, urlsplit

from .errors import Usage

ZONE = ".agent.internal"
PATTERNS = ("agent://", f"all://*{ZONE}", f"all://*{ZONE}.")
"""The httpx mount points of agent URLs."""
TAG = "tag:"
"""The prefix of a peer that stands for any member with a tag."""


@dataclass(frozen=True)
class Route:
    """Where a request goes. `base` is the URL of the service's root, without a final slash."""

    peer: str
    service: str
    target: str
    base: str
    as_member: Route | None = None
    """For a host that ends in `A.B`, the route that applies instead if B is a fleet."""

    @property
    def is_tag(self) -> bool:
        """Whether the peer stands for any member with a tag."""
        return self.peer.startswith(TAG)

    @property
    def host(self) -> str:
        """The canonical host name, which `route` maps back to the same peer and service."""
        if self.is_tag:
            return f"{self.service}.{self.peer.removeprefix(TAG)}.tag{ZONE}"
        if ":" in self.peer:
            return f"{self.service}.{self.peer.replace(':', '-')}.address{ZONE}"
        is_node_id = re.fullmatch("[0-9a-f]{64}", self.peer)
        return f"{self.service}.{self.peer}{'.id' if is_node_id else ''}{ZONE}"

    @property
    def url(self) -> str:
        """The `agent://` URL with an explicit service."""
        host = f"[{self.peer}]" if ":" in self.peer else self.peer
        if self.is_tag:
            host = f"{self.peer.removeprefix(TAG)}.tag"
        return f"agent://{host}/{self.service}{self.target}"

    def resolve(self, location: str) -> str:
        """Resolves a redirect, writing locations within the service relative to `base`."""
        root = f"http://{self.host}/"
        try:
            url = urljoin(root + self.target[1:], location)
        except ValueError:
            return location
        return f"{self.base}/{url.removeprefix(root)}" if url.startswith(root) else url


def route(url: str, default_service: str = "http") -> Route:
    """Parses `agent://PEER/SERVICE/path` or `http[s]://[SERVICE.]PEER.agent.internal/path`.

    In a host, `tag:worker` is written `worker.tag`. Only `agent://` takes both forms.
    """
    # A URL parser would read the tag as a port.
    plain, is_explicit = re.subn(
        r"(?i)^agent://tag:(?![0-9]+(?:[/?#]|$))([a-z0-9.-]+)", r"agent://\1.tag", url
    )
    try:
        parts = urlsplit(plain)
        host, port = (parts.hostname or "").removesuffix("."), parts.port
    except ValueError:
        raise _invalid(url) from None
    path, base = parts.path, f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
    peer, service = host, default_service if port in (None, 80, 443) else str(port)
    query, as_member = parts.query and f"?{parts.query}", None
    if parts.scheme == "agent":
        if port is None and path.startswith("/.well-known/agent"):
            # An A2A client that was given `agent://PEER` asks for the card.
            service, base = "a2a", f"{base}/a2a"
        elif port is None:
            first, slash, rest = path.removeprefix("/").partition("/")
            service, path = first.lower() or service, slash + rest
            base += f"/{service}"
        peer = host.removesuffix(ZONE)
    elif host.endswith(ZONE):
        match host.removesuffix(ZONE).split("."):
            case [name]:
                peer = name
            case [first, second]:
                as_member = Route(f"{first}.{second}", service, (path or "/") + query, base)
                service, peer = first, second
            case [service, node_id, "id"]:
                peer = node_id
            case [service, address, "address"]:
                peer = address.replace("-", ":")
            case [service, *names]:
                peer = ".".join(names)
    else:
        raise _invalid(url)
    if peer.endswith(".tag"):
        if peer.count(".") == 1 and not is_explicit:
            as_member = Route(peer, service, (path or "/") + query, base)
        peer = TAG + peer.removesuffix(".tag")
    is_valid = re.fullmatch(r"(tag:)?[a-z0-9-]+(\.[a-z0-9-]+)?|[0-9a-f:]+", peer)
    if not is_valid or not re.fullmatch("[a-z0-9-]+", service):
        raise _invalid(url)
    return Route(peer, service, (path or "/") + query, base, as_member)


def _invalid(url: str) -> Usage:
    return Usage(
        f"{url!r} is not a valid agent URL",
        hint=f"use agent://PEER/SERVICE/path or http://SERVICE.PEER{ZONE}/path",
    )
