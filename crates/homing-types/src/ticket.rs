//! Tickets, which contain everything needed to connect to a node.
//!
//! A ticket is `homing1` followed by a CBOR map in lowercase, unpadded base32 (RFC 4648 §6). It
//! holds the signed record and unpublished direct addresses, and grants no trust. See
//! `spec/05-ticket.md`.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use minicbor::{Decode, Encode};

use crate::cbor::{self, CborError};
use crate::limits::{DIRECT_ADDRESSES_MAX, TICKET_CHARS_MAX};
use crate::record::{RecordError, UnverifiedRecord};

const PREFIX: &str = "homing1";

/// A node's record and direct addresses, shared out of band.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Ticket {
    /// A signed agent record, see [`UnverifiedRecord`].
    #[cbor(n(1), with = "minicbor::bytes")]
    pub record: Vec<u8>,
    /// The node's addresses, in order of preference.
    #[cbor(
        n(2),
        encode_with = "crate::record::encode_direct",
        decode_with = "crate::record::decode_direct"
    )]
    pub direct: Vec<SocketAddr>,
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = BASE32_NOPAD.encode(&cbor::encode(self)).to_ascii_lowercase();
        write!(f, "{PREFIX}{body}")
    }
}

impl FromStr for Ticket {
    type Err = TicketError;

    fn from_str(text: &str) -> Result<Self, TicketError> {
        // Mail clients insert line breaks into long strings.
        let text: String = text.chars().filter(|c| !c.is_whitespace()).collect();
        if text.len() > TICKET_CHARS_MAX {
            return Err(TicketError::Long { len: text.len(), max: TICKET_CHARS_MAX });
        }
        let body = text.strip_prefix(PREFIX).ok_or(TicketError::Prefix)?;
        let bytes = BASE32_NOPAD
            .decode(body.to_ascii_uppercase().as_bytes())
            .map_err(|_| TicketError::Base32)?;
        let ticket: Ticket = cbor::decode(&bytes, TICKET_CHARS_MAX)?;
        if ticket.direct.len() > DIRECT_ADDRESSES_MAX {
            return Err(TicketError::Addresses { max: DIRECT_ADDRESSES_MAX });
        }
        UnverifiedRecord::parse(&ticket.record)?.verify_signature()?;
        Ok(ticket)
    }
}

/// The secret with which one agent can claim a lent service.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct ShareSecret(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 20]);

impl fmt::Debug for ShareSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ShareSecret(..)")
    }
}

/// A lender's ticket with a secret. Its own prefix keeps any version from taking it for a plain
/// ticket, whose handshake would offer the borrower's services.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareTicket {
    /// The secret to present.
    pub secret: ShareSecret,
    /// Where to present it.
    pub ticket: Ticket,
}

impl ShareTicket {
    /// The text with which it begins.
    pub const PREFIX: &str = "homingshare1";
    /// The length of the secret in base32.
    const SECRET_CHARS: usize = 32;
}

impl fmt::Display for ShareTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let secret = BASE32_NOPAD.encode(&self.secret.0).to_ascii_lowercase();
        write!(f, "{}{secret}{}", Self::PREFIX, &self.ticket.to_string()[PREFIX.len()..])
    }
}

impl FromStr for ShareTicket {
    type Err = TicketError;

    fn from_str(text: &str) -> Result<Self, TicketError> {
        let text = text.strip_prefix(Self::PREFIX).ok_or(TicketError::Prefix)?;
        let (secret, body) =
            text.split_at_checked(Self::SECRET_CHARS).ok_or(TicketError::Base32)?;
        let bytes = BASE32_NOPAD.decode(secret.to_ascii_uppercase().as_bytes()).ok();
        let secret = bytes.and_then(|bytes| bytes.try_into().ok()).ok_or(TicketError::Base32)?;
        Ok(Self { secret: ShareSecret(secret), ticket: format!("{PREFIX}{body}").parse()? })
    }
}

/// An error parsing a [`Ticket`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    /// The input exceeds the size limit.
    #[error("a ticket must be at most {max} characters long, got {len}")]
    Long {
        /// The length of the input.
        len: usize,
        /// The maximum length.
        max: usize,
    },
    /// The `homing1` prefix is missing.
    #[error("a ticket must start with {PREFIX}")]
    Prefix,
    /// The text is not valid base32.
    #[error("the ticket is damaged: not base32")]
    Base32,
    /// The CBOR is oversized, non-deterministic or has the wrong structure.
    #[error("the ticket is damaged: {0}")]
    Encoding(#[from] CborError),
    /// The record inside is not valid.
    #[error("the ticket contains an invalid record: {0}")]
    Record(#[from] RecordError),
    /// Too many addresses.
    #[error("a ticket can contain at most {max} addresses")]
    Addresses {
        /// The maximum count.
        max: usize,
    },
}
