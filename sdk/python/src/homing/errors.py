# Generated from spec/openapi/local.json by `cargo xtask generate`. Do not edit.
"""One exception for each error code."""

from ._error import Error

__all__ = [
    "AgentFailed",
    "AlreadyExists",
    "AmbiguousName",
    "AttestationRejected",
    "AuditChainBroken",
    "ConfigInvalid",
    "ContentInvalid",
    "DaemonNotRunning",
    "DhtDisabled",
    "DiskFull",
    "Error",
    "IdentityInUse",
    "IdentityInvalid",
    "Internal",
    "Interrupted",
    "InvitationInvalid",
    "KeyPermissions",
    "KeyReplaced",
    "LimitReached",
    "NameTaken",
    "NoRoute",
    "NoSuchService",
    "NotAMember",
    "NotFound",
    "PeerNotTrusted",
    "PeerOffline",
    "PermissionDenied",
    "PolicyDenied",
    "PortInUse",
    "RateLimited",
    "RecordExpired",
    "RelayUnavailable",
    "ScopeDenied",
    "SignatureInvalid",
    "StaleSequence",
    "StreamBroken",
    "TargetDown",
    "Timeout",
    "TrustExpired",
    "Usage",
    "VersionIncompatible",
    "Withdrawn",
    "WouldUndo",
]


class Internal(Error):
    """A bug or an unexpected system failure occurred."""

    code = "internal"


class DiskFull(Error):
    """There is not enough disk space to save state."""

    code = "disk_full"
    retryable = True


class RateLimited(Error):
    """Too many requests; see retry_after_ms."""

    code = "rate_limited"
    retryable = True


class AgentFailed(Error):
    """The remote agent rejected the request or sent an invalid reply."""

    code = "agent_failed"


class LimitReached(Error):
    """A size or resource limit was reached."""

    code = "limit_reached"


class Usage(Error):
    """The command or request is invalid."""

    code = "usage"


class NotFound(Error):
    """The requested item was not found."""

    code = "not_found"


class Withdrawn(Error):
    """The item was withdrawn by its owner."""

    code = "withdrawn"


class AmbiguousName(Error):
    """Several identities claim the name."""

    code = "ambiguous_name"


class NoSuchService(Error, ConnectionRefusedError):
    """The peer does not expose that service or port."""

    code = "no_such_service"


class DaemonNotRunning(Error, ConnectionError):
    """No daemon is listening on this home's socket."""

    code = "daemon_not_running"
    retryable = True


class PermissionDenied(Error):
    """The operating system or the node denied access."""

    code = "permission_denied"


class PeerNotTrusted(Error):
    """There is no mutual trust with the peer."""

    code = "peer_not_trusted"


class TrustExpired(Error):
    """Trust with the peer has expired."""

    code = "trust_expired"


class ScopeDenied(Error):
    """The peer's grant does not cover this service."""

    code = "scope_denied"


class PolicyDenied(Error):
    """The fleet's policy does not allow this access."""

    code = "policy_denied"


class NotAMember(Error):
    """The agent is not a member of the fleet, or was removed."""

    code = "not_a_member"


class InvitationInvalid(Error):
    """The invitation has expired, was revoked or is used up."""

    code = "invitation_invalid"


class Timeout(Error, TimeoutError):
    """The operation timed out."""

    code = "timeout"
    retryable = True


class PeerOffline(Error, ConnectionError):
    """The peer is known but is not responding."""

    code = "peer_offline"
    retryable = True


class NoRoute(Error, ConnectionError):
    """No relay or address is available to reach the peer."""

    code = "no_route"
    retryable = True


class RelayUnavailable(Error, ConnectionError):
    """No relay is reachable."""

    code = "relay_unavailable"
    retryable = True


class StreamBroken(Error, ConnectionResetError):
    """The stream was interrupted."""

    code = "stream_broken"
    retryable = True


class TargetDown(Error, ConnectionRefusedError):
    """The program behind the peer's service is not running."""

    code = "target_down"
    retryable = True


class AlreadyExists(Error):
    """The item already exists or is already running."""

    code = "already_exists"


class NameTaken(Error):
    """The name belongs to another identity."""

    code = "name_taken"


class IdentityInUse(Error):
    """A newer instance of this identity is running elsewhere."""

    code = "identity_in_use"


class StaleSequence(Error):
    """A version with a higher sequence number already exists."""

    code = "stale_sequence"


class WouldUndo(Error):
    """The change undoes or deletes, and needs consent."""

    code = "would_undo"


class SignatureInvalid(Error):
    """A signature is invalid."""

    code = "signature_invalid"


class RecordExpired(Error):
    """A signed object has expired."""

    code = "record_expired"


class IdentityInvalid(Error):
    """The identity file is damaged or inconsistent."""

    code = "identity_invalid"


class KeyReplaced(Error):
    """The owner of this identity has issued a later key."""

    code = "key_replaced"


class AuditChainBroken(Error):
    """The audit log failed verification."""

    code = "audit_chain_broken"


class AttestationRejected(Error):
    """The evidence failed verification."""

    code = "attestation_rejected"


class ContentInvalid(Error):
    """The content does not match its CID."""

    code = "content_invalid"


class KeyPermissions(Error):
    """The identity file is accessible to other users."""

    code = "key_permissions"


class ConfigInvalid(Error):
    """The configuration is invalid."""

    code = "config_invalid"


class DhtDisabled(Error):
    """The DHT is disabled in this node's configuration."""

    code = "dht_disabled"


class PortInUse(Error):
    """The port is in use by another program."""

    code = "port_in_use"


class VersionIncompatible(Error):
    """The two sides use incompatible protocol versions."""

    code = "version_incompatible"


class Interrupted(Error):
    """The user interrupted the command."""

    code = "interrupted"
