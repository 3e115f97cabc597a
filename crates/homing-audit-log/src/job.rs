//! The requests that pass from the log's handle through admission to the writer.

use homing_core::audit::{SignedEntry, UnverifiedEntry};

use crate::error::LogError;
use crate::pending::TimedFact;

/// The result of a durable append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The index of the first entry, or `None` if it is pending until the witnesses respond.
    pub first: Option<u64>,
    /// The number of durable entries in the log.
    pub size: u64,
}

pub(crate) type Reply = Box<dyn FnOnce(Result<Ack, LogError>) + Send>;

pub(crate) enum Payload {
    Facts(Vec<TimedFact>),
    Unverified(Vec<UnverifiedEntry>),
    Verified(Vec<SignedEntry>),
}

impl Payload {
    pub(crate) fn len(&self) -> usize {
        match self {
            Payload::Facts(facts) => facts.len(),
            Payload::Unverified(entries) => entries.len(),
            Payload::Verified(entries) => entries.len(),
        }
    }
}

pub(crate) enum Job<P = Payload> {
    Append { what: P, reply: Reply },
    Release,
    Begin(Box<TimedFact>),
    Refuse(String),
    Stop,
}

/// A job that has passed admission.
pub(crate) type WriterJob = Job<VerifiedPayload>;

pub(crate) enum VerifiedPayload {
    Facts(Vec<TimedFact>),
    Verified(Vec<SignedEntry>),
}

impl VerifiedPayload {
    pub(crate) fn len(&self) -> usize {
        match self {
            VerifiedPayload::Facts(facts) => facts.len(),
            VerifiedPayload::Verified(entries) => entries.len(),
        }
    }

    /// Returns the approximate size of the entries.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            VerifiedPayload::Facts(facts) => facts.len() * 400,
            VerifiedPayload::Verified(entries) => entries.iter().map(|e| e.bytes().len()).sum(),
        }
    }
}
