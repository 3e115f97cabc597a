//! Records the calls that have no stream: those that were refused or failed, and messages.

use homing_api::calls::{CallKind, CallOutcome, Direction};
use homing_api::{ApiError, Code};
use homing_base::{NodeId, Now, Service};
use homing_core::Agent;
use homing_core::io::{MessageEvent, Verdict};

use super::Streams;
use crate::handles::calls::{Party, RunningCall, is_recorded};

impl Streams {
    /// Starts the record of a call that has no stream.
    pub(super) fn begin_record(
        &self,
        direction: Direction,
        kind: CallKind,
        service: &Service,
    ) -> RunningCall {
        RunningCall::new(&self.calls, self.agent.clock, direction, kind, service)
    }

    /// Completes the record of a call that got no stream.
    pub(super) async fn record_failure(
        &self,
        mut call: RunningCall,
        peer: Option<NodeId>,
        service: &Service,
        code: Code,
    ) {
        if !is_recorded(service) {
            return call.discard();
        }
        call.fail(code);
        let Some(peer) = peer else { return };
        let Ok((party, _)) = self.party(peer, service, call.direction).await else { return };
        party.describe(&mut call);
        // The rule that this agent knows did not cause the denial.
        if call.outcome == CallOutcome::Denied && party.permit.for_stream().allows {
            call.rule = None;
        }
    }

    /// Runs a call to `peer`, as the caller wrote it, and records it if it fails.
    pub(crate) async fn recording_failure<T>(
        &self,
        kind: CallKind,
        peer: &str,
        service: &Service,
        call: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let began = self.agent.now();
        let result = call.await;
        if let Err(error) = &result {
            let mut call = self.begin_record(Direction::Out, kind, service);
            call.backdate(self.agent.clock.mono().since(began.mono));
            call.peer_name = Some(peer.to_owned());
            let holder = self.agent.holder(peer).await;
            Box::pin(self.record_failure(call, holder, service, error.code)).await;
        }
        result
    }

    /// Records a message that has arrived, was refused, or has left the outbox.
    pub(crate) fn record_message(&self, event: &MessageEvent, agent: &Agent, now: Now) {
        let (direction, peer, summary, error) = match event {
            MessageEvent::Arrived(message) => {
                (Direction::In, message.from, message.parcel.summary(), None)
            }
            MessageEvent::Refused { from, summary, verdict } => {
                (Direction::In, *from, *summary, Some(verdict.label()))
            }
            MessageEvent::Delivered { to, summary, .. } => (Direction::Out, *to, *summary, None),
            MessageEvent::Failed { to, summary, why, .. } => {
                (Direction::Out, *to, *summary, Some(*why))
            }
            MessageEvent::Offered { .. } => return,
        };
        let name = if summary.is_event { Service::TOPIC } else { Service::MESSAGE };
        let service: Service = name.parse().expect("built-in services have valid names");
        let mut call = self.begin_record(direction, CallKind::Message, &service);
        // An event goes from the owner of the service to the one who uses it.
        let is_ours = (direction == Direction::In) != summary.is_event;
        let side = if is_ours { Direction::In } else { Direction::Out };
        Party::read(agent, now, peer, &service, side).describe(&mut call);
        if direction == Direction::In {
            call.received_bytes = summary.bytes;
        } else {
            call.sent_bytes = summary.bytes;
            call.backdate(now.wall.since(summary.created));
        }
        if let Some(error) = error {
            let is_denial = [Verdict::NotTrusted, Verdict::ScopeDenied].map(Verdict::label);
            let is_denial = is_denial.contains(&error);
            call.outcome = if is_denial { CallOutcome::Denied } else { CallOutcome::Failed };
            call.error = Some(error.to_owned());
        }
    }
}
