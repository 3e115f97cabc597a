//! Resets streams whose peer no longer has the required attestation evidence.

use std::sync::Arc;

use homing_api::{ApiError, Code};
use homing_core::Agent;
use homing_os::task;
use homing_transport::reset::ResetCause;
use homing_types::{NodeId, Now};

use super::{Entry, Streams};

impl Streams {
    /// Checks the open streams of one peer, or of all.
    pub fn enforce_evidence(&self, now: Now, agent: &Agent, peer: Option<NodeId>) {
        let mut tables = self.tables();
        tables.enforces_evidence = true;
        for entry in tables.peers.of(peer) {
            enforce(now, agent, entry);
        }
    }

    /// Checks a new stream, because the verdict may have changed since it was authorised.
    pub(super) fn recheck_evidence(&self, entry: Arc<Entry>) {
        let (handle, now) = (self.agent.clone(), self.agent.now());
        task::spawn(async move { handle.query(move |agent| enforce(now, agent, &entry)).await });
    }
}

fn enforce(now: Now, agent: &Agent, entry: &Entry) {
    let Entry { peer, endpoint, service, incoming, .. } = entry;
    if let Some(reason) = agent.stream_objection(now, (*peer, *endpoint), service, *incoming) {
        // This is not a final refusal: a session resumes if the peer has moved and passes there.
        let why = ApiError::new(Code::StreamBroken, "the peer's attestation is no longer valid")
            .why(reason)
            .hint("connect again, which repeats the check");
        entry.reset(ResetCause::Unattested, why);
    }
}
