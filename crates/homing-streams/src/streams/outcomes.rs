//! Remembers how the latest streams ended.
//!
//! An allocation that is made during a burst and outlives it keeps a whole page of memory in use.
//! So an outcome is a few numbers, and streams that ended alike share the rest.

use std::collections::VecDeque;
use std::sync::Arc;

use homing_api::ApiError;
use homing_api::streams::StreamState;
use homing_transport::reset::ResetCause;
use homing_types::{InstanceId, NodeId, Service};

/// The number of closed streams whose outcome is kept.
pub const OUTCOMES_MAX: usize = 8_192;
/// How many of the latest outcomes are searched for one to share with.
const SHARING_WINDOW: usize = 32;

/// A stream's state at one moment.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The number that identifies the stream on this node.
    pub id: u64,
    /// Bytes received from the peer.
    pub received: u64,
    /// Bytes sent to the peer.
    pub sent: u64,
    /// The peer, service and state, which other outcomes may share.
    pub facts: Arc<Facts>,
}

/// What many streams have in common.
#[derive(Debug, PartialEq)]
pub struct Facts {
    /// The agent at the other end of the stream.
    pub peer: NodeId,
    /// The endpoint of that agent's instance.
    pub endpoint: InstanceId,
    /// The service for which the stream was opened.
    pub service: Service,
    /// Whether the stream is open, or how it ended.
    pub state: StreamState,
    /// Why the stream failed, if it did.
    pub error: Option<ApiError>,
    /// The cause that the peer gave for resetting the stream.
    pub peer_cause: Option<ResetCause>,
    /// Whether the peer has exposed the service with `--sticky`.
    pub is_sticky: bool,
}

/// The outcomes of closed streams, oldest first.
#[derive(Debug, Default)]
pub(super) struct Outcomes(VecDeque<Outcome>);

impl Outcomes {
    pub(super) fn push(&mut self, mut outcome: Outcome) {
        let alike = self.latest().take(SHARING_WINDOW).find(|other| other.facts == outcome.facts);
        if let Some(other) = alike {
            outcome.facts = other.facts.clone();
        }
        if self.0.len() == OUTCOMES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(outcome);
    }

    /// Returns the outcomes, newest first.
    pub(super) fn latest(&self) -> impl Iterator<Item = &Outcome> {
        self.0.iter().rev()
    }
}
