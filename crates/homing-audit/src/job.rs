//! The requests that pass from the log's handle through admission to the writer.

use homing_core::audit::{SignedEntry, UnverifiedEntry};

use crate::error::LogError;
use crate::pending::Noted;

/// What an append came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The index of the first entry; `None`: kept until the witnesses have answered.
    pub first: Option<u64>,
    /// Entries in the log now; durable.
    pub size: u64,
}

pub(crate) type Reply = Box<dyn FnOnce(Result<Ack, LogError>) + Send>;

pub(crate) enum What {
    Facts(Vec<Noted>),
    Unverified(Vec<UnverifiedEntry>),
    Verified(Vec<SignedEntry>),
}

impl What {
    pub(crate) fn len(&self) -> usize {
        match self {
            What::Facts(facts) => facts.len(),
            What::Unverified(entries) => entries.len(),
            What::Verified(entries) => entries.len(),
        }
    }
}

pub(crate) enum Job {
    Append { what: What, reply: Reply },
    Release,
    Refuse(String),
    Stop,
}

/// What the writer gets.
pub(crate) enum Admitted {
    Append { what: Ready, reply: Reply },
    Release,
    Refuse(String),
    Stop,
}

/// What needs no verification any more.
pub(crate) enum Ready {
    Facts(Vec<Noted>),
    Verified(Vec<SignedEntry>),
}

impl Ready {
    pub(crate) fn len(&self) -> usize {
        match self {
            Ready::Facts(facts) => facts.len(),
            Ready::Verified(entries) => entries.len(),
        }
    }

    /// Bytes of its entries, nearly.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Ready::Facts(facts) => facts.len() * 400,
            Ready::Verified(entries) => entries.iter().map(|e| e.bytes().len()).sum(),
        }
    }
}
