//! Errors of the card fetcher.

use std::net::IpAddr;

use data_encoding::HEXLOWER;
use homing_types::NodeId;
use homing_types::record::CardRef;

use crate::cards::limits::REDIRECTS_MAX;
use crate::cards::target::TargetError;

/// The reason why a fetch failed, shared by all callers waiting for it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FetchError {
    /// The record has no card.
    #[error("the record has no card")]
    NoCard,
    /// The card is served through the agent's tunnel, and there is no node to open one.
    #[error("{peer} serves its card only through its tunnel")]
    NoTunnel {
        /// The agent that serves the card.
        peer: NodeId,
    },
    /// The URL is invalid or not allowed.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// The host has no address.
    #[error("{host} does not resolve: {why}")]
    Resolve {
        /// The host in the URL.
        host: String,
        /// The resolver's error.
        why: String,
    },
    /// The host is not public.
    #[error("{host} resolves to {ip}, which is {what}; only public addresses are allowed")]
    Address {
        /// The host in the URL.
        host: String,
        /// The offending address.
        ip: IpAddr,
        /// The kind of address, such as loopback.
        what: &'static str,
    },
    /// The connection or TLS handshake failed.
    #[error("cannot connect: {why}")]
    Connect {
        /// A description of the problem.
        why: String,
    },
    /// A stream to the agent could not be opened.
    #[error("cannot open a stream to the agent: {why}")]
    Tunnel {
        /// A description of the problem.
        why: String,
    },
    /// A step of the fetch timed out.
    #[error("{what} took too long")]
    Timeout {
        /// The step that timed out.
        what: &'static str,
    },
    /// The server returned an unexpected status.
    #[error("the server returned status {status}")]
    Status {
        /// The HTTP status.
        status: u16,
    },
    /// The response is malformed or its headers are too large.
    #[error("invalid HTTP response: {why}")]
    Http {
        /// A description of the problem.
        why: String,
    },
    /// The response is compressed, although compression was not requested.
    #[error("the response uses the unsupported encoding {encoding:?}")]
    Encoding {
        /// The encoding that the server used.
        encoding: String,
    },
    /// The document exceeds the size limit for cards.
    #[error("the response is larger than {max} bytes")]
    TooLong {
        /// The limit, in bytes.
        max: usize,
    },
    /// There were too many redirects.
    #[error("more than {REDIRECTS_MAX} redirects")]
    Redirects,
    /// The document does not match the record's digest.
    #[error("the card's SHA-256 is {got}, but its record has {expected}")]
    Digest {
        /// The digest in the record, in hexadecimal.
        expected: String,
        /// The digest of the fetched document.
        got: String,
    },
    /// Too many fetches are in progress, in total or to this host.
    #[error("too many fetches in progress; try again")]
    Busy,
}

impl FetchError {
    pub(super) fn digest(wanted: &CardRef, got: [u8; 32]) -> Self {
        let (expected, got) = (HEXLOWER.encode(&wanted.sha256), HEXLOWER.encode(&got));
        Self::Digest { expected, got }
    }
}
