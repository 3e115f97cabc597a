//! Carries [`crate::audit::history::wire`] between links and the shell, which has the logs.
//!
//! It uses links instead of streams because a relay's node trusts nobody, and so admits no stream.

use homing_types::{InstanceId, Mono, NodeId};

use super::{Budget, Protocol};
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome, Part};
use crate::agent::state::Setup;
use crate::audit::history::wire::KeeperMessage;
use crate::io::{Answer, LinkId, Output};
use crate::message::Message;

/// The part has no state: the shell pairs replies with requests.
pub(crate) struct KeeperState;

impl KeeperState {
    pub(crate) fn new(_: &mut Setup<'_>) -> Self {
        Self
    }
}

impl Part for Context<'_, KeeperState> {
    fn on_change(&mut self, change: &Change) {
        if let Change::LinkDown { peer, was_last: false, .. } = change {
            self.output(Output::LinkReplaced(*peer));
        }
    }

    fn tick(&mut self) {}

    fn next_wakeup(&self) -> Option<Mono> {
        None
    }
}

impl Protocol for Context<'_, KeeperState> {
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 64, burst: 512, shed: |c| c.messages_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        // A later version may have more kinds of request.
        if let Some(message) = KeeperMessage::decode(bytes) {
            self.output(Output::Keeper { link, peer, message: Box::new(message) });
        }
    }
}

impl Context<'_, KeeperState> {
    /// Sends a message on `link`, or else on the peer's best one. The answer says whether it could.
    pub(crate) fn send_to(
        &mut self,
        peer: NodeId,
        link: Option<LinkId>,
        message: &KeeperMessage,
    ) -> Outcome {
        let link = match link {
            Some(link) => self.connections.caller_on(link).map(|_| link),
            None => self.connections.usable_link(peer).map(|link| link.id),
        };
        let encoded = Message::Keeper(message.encode());
        match (link, message) {
            (Some(link), KeeperMessage::Request(..)) => self.send_request(link, encoded),
            (Some(link), KeeperMessage::Reply(..)) => self.send(link, encoded),
            (None, _) => {}
        }
        Ok(Answer::Done { changed: link.is_some() })
    }
}

impl crate::Agent {
    /// Returns the run that this one has replaced, if that was still running afterwards.
    #[must_use]
    pub fn taken_over(&self) -> Option<InstanceId> {
        self.state.connections.taken_over
    }
}
