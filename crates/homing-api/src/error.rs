//! The error type `homing.error/v1`, and the table that maps each code to an exit code, HTTP status
//! and retry advice.
//!
//! ```json
//! {"schema":"homing.error/v1","code":"peer_offline","message":"gpu-7 is not answering",
//!  "why":"last seen 4m ago","hint":"homing wait online gpu-7","retryable":true,"exit":7}
//! ```
//! Codes are stable, because scripts match on them. An unknown code is read as [`Code::Internal`]
//! and keeps the sender's exit code.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::HOMING;
use crate::schema::{Schema, described};

macro_rules! table {
    ($($variant:ident $text:literal $exit:literal $http:literal $retry:literal $meaning:literal;)+) => {
        /// A machine-readable error code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Code { $(#[doc = $meaning] $variant,)+ }

        impl Code {
            /// Every code, in the order of the table.
            pub const ALL: &'static [Code] = &[$(Code::$variant,)+];

            /// Returns the stable name of the code.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Code::$variant => $text,)+ }
            }

            /// Returns the exit code for the command line.
            #[must_use]
            pub fn exit(self) -> u8 {
                match self { $(Code::$variant => $exit,)+ }
            }

            /// Returns the HTTP status.
            #[must_use]
            pub fn http_status(self) -> u16 {
                match self { $(Code::$variant => $http,)+ }
            }

            /// Returns whether the same request may succeed later without intervention.
            #[must_use]
            pub fn retryable(self) -> bool {
                match self { $(Code::$variant => $retry,)+ }
            }

            /// Returns a one-line description.
            #[must_use]
            pub fn meaning(self) -> &'static str {
                match self { $(Code::$variant => $meaning,)+ }
            }

            /// Parses a code; returns `None` if this version does not know it.
            #[must_use]
            pub fn from_text(text: &str) -> Option<Code> {
                match text { $($text => Some(Code::$variant),)+ _ => None }
            }
        }
    };
}

table! {
    // variant          text                    exit http retry  meaning
    Internal            "internal"              1 500 false "A bug or an unexpected system failure occurred.";
    DiskFull            "disk_full"             1 507 true  "There is not enough disk space to save state.";
    RateLimited         "rate_limited"          1 429 true  "Too many requests; see retry_after_ms.";
    AgentFailed         "agent_failed"    1 502 false "The remote agent rejected the request or sent an invalid reply.";
    LimitReached        "limit_reached"         1 429 false "A size or resource limit was reached.";
    Usage               "usage"                 2 400 false "The command or request is invalid.";
    NotFound            "not_found"             3 404 false "The requested item was not found.";
    Withdrawn           "withdrawn"             3 410 false "The item was withdrawn by its owner.";
    AmbiguousName       "ambiguous_name"        3 409 false "Several identities claim the name.";
    NoSuchService       "no_such_service"       3 404 false "The peer does not expose that service or port.";
    DaemonNotRunning    "daemon_not_running"    4 503 true  "No daemon is listening on this home's socket.";
    PermissionDenied    "permission_denied"     5 403 false "The operating system or the node denied access.";
    PeerNotTrusted      "peer_not_trusted"      5 403 false "There is no mutual trust with the peer.";
    TrustExpired        "trust_expired"         5 403 false "Trust with the peer has expired.";
    ScopeDenied         "scope_denied"          5 403 false "The peer's grant does not cover this service.";
    PolicyDenied        "policy_denied"         5 403 false "The fleet's policy does not allow this access.";
    NotAMember          "not_a_member"          5 403 false "The agent is not a member of the fleet, or was removed.";
    InvitationInvalid   "invitation_invalid"    5 403 false "The invitation has expired, was revoked or is used up.";
    Timeout             "timeout"               6 504 true  "The operation timed out.";
    PeerOffline         "peer_offline"          7 502 true  "The peer is known but is not responding.";
    NoRoute             "no_route"              7 502 true  "No relay or address is available to reach the peer.";
    RelayUnavailable    "relay_unavailable"     7 502 true  "No relay is reachable.";
    StreamBroken        "stream_broken"         7 502 true  "The stream was interrupted.";
    TargetDown          "target_down"           7 502 true  "The program behind the peer's service is not running.";
    AlreadyExists       "already_exists"        8 409 false "The item already exists or is already running.";
    NameTaken           "name_taken"            8 409 false "The name belongs to another identity.";
    IdentityInUse       "identity_in_use"       8 409 false "A newer instance of this identity is running elsewhere.";
    StaleSequence       "stale_sequence"        8 409 false "A version with a higher sequence number already exists.";
    WouldUndo           "would_undo"            8 409 false "The change undoes or deletes, and needs consent.";
    SignatureInvalid    "signature_invalid"     9 422 false "A signature is invalid.";
    RecordExpired       "record_expired"        9 422 false "A signed object has expired.";
    IdentityInvalid     "identity_invalid"      9 422 false "The identity file is damaged or inconsistent.";
    KeyReplaced         "key_replaced"          9 409 false "The owner of this identity has issued a later key.";
    AuditChainBroken    "audit_chain_broken"    9 422 false "The audit log failed verification.";
    AttestationRejected "attestation_rejected"  9 422 false "The evidence failed verification.";
    ContentInvalid      "content_invalid"       9 422 false "The content does not match its CID.";
    KeyPermissions      "key_permissions"      10 500 false "The identity file is accessible to other users.";
    ConfigInvalid       "config_invalid"       10 422 false "The configuration is invalid.";
    DhtDisabled         "dht_disabled"         10 409 false "The DHT is disabled in this node's configuration.";
    PortInUse           "port_in_use"          10 500 false "The port is in use by another program.";
    VersionIncompatible "version_incompatible" 11 426 false "The two sides use incompatible protocol versions.";
    Interrupted         "interrupted"         130 499 false "The user interrupted the command.";
}

impl Code {
    /// Returns the code's row of the table as a JSON object.
    #[must_use]
    pub fn catalogue_entry(self) -> serde_json::Value {
        serde_json::json!({
            "code": self, "exit": self.exit(), "http_status": self.http_status(),
            "retryable": self.retryable(), "meaning": self.meaning(),
        })
    }

    /// Returns whether pairwise trust or a fleet's rules deny access to a peer.
    #[must_use]
    pub fn denies_access(self) -> bool {
        matches!(
            self,
            Self::PeerNotTrusted
                | Self::TrustExpired
                | Self::ScopeDenied
                | Self::AttestationRejected
                | Self::PolicyDenied
                | Self::NotAMember
                | Self::InvitationInvalid
        )
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Code {
    fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for Code {
    fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(Code::from_text(&String::deserialize(d)?).unwrap_or(Code::Internal))
    }
}

/// The error of any operation, over HTTP and on the command line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[error("{message}")]
pub struct ApiError {
    /// The schema tag, `homing.error/v1`.
    pub schema: Schema<ApiError>,
    /// A machine-readable error code.
    pub code: Code,
    /// A one-line, human-readable description.
    pub message: String,
    /// The cause, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// A suggested next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Whether the same request may succeed later without intervention.
    pub retryable: bool,
    /// The exit code that the command line uses for this error.
    pub exit: u8,
    /// When to try again, for `rate_limited`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
}

described!(ApiError => "homing.error/v1");

impl ApiError {
    /// Creates an error without a cause or hint.
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            schema: Schema::new(),
            code,
            message: message.into(),
            why: None,
            hint: None,
            retryable: code.retryable(),
            exit: code.exit(),
            retry_after_ms: None,
        }
    }

    /// Reports a silent peer. It may be running behind a firewall, which only its own host can tell.
    #[must_use]
    pub fn not_answering(peer: &str, why: impl Into<String>) -> Self {
        Self::new(Code::PeerOffline, format!("{peer} is not answering")).why(why).hint(format!(
            "{HOMING} wait online {peer} --timeout 10m; or run on its host: homing doctor"
        ))
    }

    /// Adds the cause.
    #[must_use]
    pub fn why(mut self, why: impl Into<String>) -> Self {
        self.why = Some(why.into());
        self
    }

    /// Adds a further cause, after the one that it already has.
    #[must_use]
    pub fn and_why(self, more: &str) -> Self {
        let before = self.why.as_ref().map_or_default(|why| format!("{why}; "));
        self.why(before + more)
    }

    /// Adds a suggested next step.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds the delay after which to retry.
    #[must_use]
    pub fn retry_after_ms(mut self, after: u64) -> Self {
        self.retry_after_ms = Some(after);
        self
    }

    /// Returns the message followed by its cause, for a place that has room for one text.
    #[must_use]
    pub fn message_with_cause(&self) -> String {
        match &self.why {
            Some(why) => format!("{}: {why}", self.message),
            None => self.message.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_round_trips_through_its_text() {
        for code in Code::ALL {
            assert_eq!(Code::from_text(code.as_str()), Some(*code));
        }
    }

    #[test]
    fn exit_codes_match_the_documented_set() {
        let contract = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 130];
        assert!(Code::ALL.iter().all(|c| contract.contains(&c.exit())));
        assert!(contract.iter().all(|e| Code::ALL.iter().any(|c| c.exit() == *e)));
    }

    #[test]
    fn schema_comes_first_and_an_unknown_code_keeps_its_exit_code() {
        let text = serde_json::to_string(&ApiError::new(Code::PeerOffline, "x")).unwrap();
        assert!(text.starts_with(r#"{"schema":"homing.error/v1","code":"peer_offline""#), "{text}");
        let foreign =
            text.replace("peer_offline", "invented_later").replace("\"exit\":7", "\"exit\":9");
        let read: ApiError = serde_json::from_str(&foreign).unwrap();
        assert_eq!((read.code, read.exit), (Code::Internal, 9));
    }
}
