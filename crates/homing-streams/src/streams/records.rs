//! Records the calls that have no stream: those that were refused or failed, and messages.

use homing_api::Code;
use homing_api::calls::{Call, CallKind, CallOutcome, Direction};
use homing_core::Agent;
use homing_core::io::{MessageEvent, Verdict};
use homing_os::boxed;
use homing_types::{NodeId, Now, Service};

use super::{Stream, Streams};
use crate::calls::{Party, RunningCall, is_recorded};

impl Stream {
    /// Adds what only the service knows to this stream's record.
    pub fn annotate(&self, change: impl FnOnce(&mut RunningCall)) {
        if let Some(call) = &mut *self.open.entry.record.lock() {
            change(call);
        }
    }
}

impl Streams {
    /// Returns the records so far of the streams that peers have open here, which no log has yet.
    pub fn open_calls(&self) -> Vec<Call> {
        let entries: Vec<_> = self.tables().open.values().cloned().collect();
        let incoming = entries.iter().filter(|entry| entry.incoming);
        incoming.filter_map(|entry| entry.record.lock().as_deref().cloned()).collect()
    }

    /// Starts the record of a call that has no stream.
    pub(crate) fn begin_record(
        &self,
        direction: Direction,
        kind: CallKind,
        service: &Service,
    ) -> RunningCall {
        RunningCall::new(&self.calls, self.agent.clock, direction, kind, service)
    }

    /// Completes the record of a call that got no stream. Returns whether the grant or policy that
    /// this agent knows denies it.
    #[boxed]
    pub async fn record_failure(
        &self,
        mut call: RunningCall,
        peer: Option<NodeId>,
        service: &Service,
        code: Code,
    ) -> bool {
        if !is_recorded(service) {
            call.discard();
            return false;
        }
        call.fail(code);
        let Some(peer) = peer else { return false };
        let Ok((party, _)) = self.party(peer, service, call.direction).await else { return false };
        party.describe(&mut call);
        let is_denied = !party.permit.for_stream().allows;
        // The rule that this agent knows did not cause the denial.
        if call.outcome == CallOutcome::Denied && !is_denied {
            call.rule = None;
        }
        is_denied
    }

    /// Records a call that a peer has withheld, if this agent would have denied it too.
    #[boxed]
    pub async fn record_withheld(&self, peer: NodeId, service: &Service, code: Code) -> bool {
        let party = self.party(peer, service, Direction::In).await;
        let Some((party, _)) = party.ok().filter(|(it, _)| !it.permit.for_stream().allows) else {
            return false;
        };
        let is_message = service.as_str() == Service::MESSAGE;
        let kind = if is_message { CallKind::Message } else { CallKind::Stream };
        let mut call = self.begin_record(Direction::In, kind, service);
        party.describe(&mut call);
        call.fail(code);
        true
    }

    /// Records a message that has arrived, was refused, or has left the outbox.
    pub fn record_message(&self, event: &MessageEvent, agent: &Agent, now: Now) {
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
