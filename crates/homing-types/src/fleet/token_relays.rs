//! A short form for the further relays of a token, whose URLs usually resemble that of the first.

use minicbor::{Decode, Encode};

use crate::RelayRef;

/// A relay whose URL is given by how it differs from another's.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct SimilarRelay {
    /// The number of bytes with which both URLs start.
    #[n(0)]
    prefix: usize,
    #[cbor(n(1), with = "minicbor::bytes")]
    middle: Vec<u8>,
    /// The number of bytes with which both end.
    #[n(2)]
    suffix: usize,
    #[cbor(n(3), with = "minicbor::bytes")]
    pin: Option<[u8; 32]>,
    #[n(4)]
    quic_port: Option<u16>,
}

impl SimilarRelay {
    pub(super) fn new(first: &RelayRef, relay: &RelayRef) -> Self {
        let base = first.url.as_bytes();
        let url = relay.url.as_bytes();
        let prefix = base.iter().zip(url).take_while(|(a, b)| a == b).count();
        let ends = base.iter().rev().zip(url[prefix..].iter().rev());
        let suffix = ends.take_while(|(a, b)| a == b).count();
        let middle = url[prefix..url.len() - suffix].to_vec();
        Self { prefix, middle, suffix, pin: relay.pin, quic_port: relay.quic_port }
    }

    /// Returns the relay, unless the lengths do not fit the URL of `first`.
    pub(super) fn expand(&self, first: &RelayRef) -> Option<RelayRef> {
        let base = first.url.as_bytes();
        let end = &base[base.len().checked_sub(self.suffix)?..];
        let url = String::from_utf8([base.get(..self.prefix)?, &self.middle, end].concat()).ok()?;
        Some(RelayRef { url, pin: self.pin, quic_port: self.quic_port })
    }
}
