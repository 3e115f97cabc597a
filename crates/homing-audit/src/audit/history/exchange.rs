//! Pairs requests to keepers with their replies, and queues the requests of other agents.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use homing_control::agent::AgentHandle;
use homing_core::audit::history::wire::{Holdings, KeeperMessage, Reply, Request};
use homing_core::io::LinkId;
use homing_core::{Answer, Command};
use homing_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, oneshot};

/// The requests that may wait. Further ones are dropped, and their senders try again.
const REQUESTS_WAITING_MAX: usize = 256;
/// The new links that are remembered for an upload. After more, it checks its keeper's copy anyway.
const LINKS_WAITING_MAX: usize = 64;

/// A request from another agent.
pub(super) struct Incoming {
    pub(super) peer: NodeId,
    pub(super) link: LinkId,
    pub(super) number: u64,
    pub(super) request: Request,
}

/// Pairs requests to keepers with their replies, and queues the requests of other agents.
pub struct Exchange {
    agent: AgentHandle,
    next_number: AtomicU64,
    waiting: Mutex<BTreeMap<(NodeId, u64), oneshot::Sender<Reply>>>,
    requests: mpsc::Sender<Incoming>,
    /// The peer of each new link.
    pub(super) links: broadcast::Sender<NodeId>,
}

impl Exchange {
    pub(super) fn new(agent: AgentHandle) -> (Self, mpsc::Receiver<Incoming>) {
        let (requests, queue) = mpsc::channel(REQUESTS_WAITING_MAX);
        let (next_number, waiting) = Default::default();
        let links = broadcast::Sender::new(LINKS_WAITING_MAX);
        (Self { agent, next_number, waiting, requests, links }, queue)
    }

    /// Notes a new link, or one that is left of two. Its peer may be a keeper that has been
    /// restored, or that has missed a request.
    pub fn on_link(&self, peer: NodeId) {
        let _ = self.links.send(peer);
    }

    /// Takes a message from the driver, without blocking it.
    pub fn on_message(&self, link: LinkId, peer: NodeId, message: KeeperMessage) {
        match message {
            KeeperMessage::Request(number, request) => {
                let _ = self.requests.try_send(Incoming { peer, link, number, request });
            }
            KeeperMessage::Reply(number, reply) => {
                if let Some(asker) = self.waiting.lock().remove(&(peer, number)) {
                    let _ = asker.send(reply);
                }
            }
        }
    }

    /// Sends a request to a linked peer and waits for the reply.
    ///
    /// An agent that starts often dials twice, and its first request may take the link that is then
    /// closed as a duplicate. Any request can be repeated, so it follows to the other link.
    pub(super) async fn ask(
        &self,
        peer: NodeId,
        request: Request,
        timeout: Duration,
    ) -> Result<Reply, String> {
        let (number, (asker, reply)) =
            (self.next_number.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        self.waiting.lock().retain(|_, asker| !asker.is_closed());
        self.waiting.lock().insert((peer, number), asker);
        let mut links = self.links.subscribe();
        let sending = async {
            while self.send(peer, None, KeeperMessage::Request(number, request.clone())).await {
                while links.recv().await != Ok(peer) {}
            }
        };
        tokio::select! {
            biased;
            reply = tokio::time::timeout(timeout, reply) => {
                reply.ok().and_then(Result::ok).ok_or_else(|| "it does not answer".into())
            }
            () = sending => {
                Err("the link to it is down".into())
            }
        }
    }

    /// Asks a peer which logs of this agent it keeps or witnesses.
    pub(super) async fn list(&self, peer: NodeId, timeout: Duration) -> Result<Holdings, String> {
        match self.ask(peer, Request::List, timeout).await? {
            Reply::Logs(holdings) => Ok(holdings),
            other => Err(objection(&other)),
        }
    }

    /// Returns whether there was a link to send the message on.
    pub(super) async fn send(
        &self,
        peer: NodeId,
        link: Option<LinkId>,
        message: KeeperMessage,
    ) -> bool {
        let command = Command::Keeper { peer, link, message: Box::new(message) };
        matches!(self.agent.raw_command(command).await, Ok(Ok(Answer::Done { changed: true })))
    }
}

/// Describes a reply that is not the expected one.
pub(super) fn objection(reply: &Reply) -> String {
    match reply {
        Reply::Refused(refusal) => refusal.to_string(),
        _ => "it gave an unexpected answer".into(),
    }
}

#[cfg(test)]
mod tests {
    use homing_control::agent::Request as ToDriver;
    use homing_os::clock::Clock;

    use super::*;

    #[tokio::test]
    async fn a_request_that_was_lost_with_a_duplicate_link_follows_to_the_other() {
        let (agent, mut driver, _status) = AgentHandle::new(NodeId([1; 32]), Clock::start());
        let (exchange, _) = Exchange::new(agent);
        let keeper = NodeId([2; 32]);
        let mut sent = async || {
            let Some(ToDriver::Command(Command::Keeper { message, .. }, done)) =
                driver.recv().await
            else {
                panic!("it only sends")
            };
            done.send(Ok(Answer::Done { changed: true })).unwrap();
            let KeeperMessage::Request(number, _) = *message else { panic!("it only asks") };
            number
        };
        let answering = async {
            let lost = sent().await;
            exchange.on_link(keeper);
            assert_eq!(sent().await, lost);
            exchange.on_message(LinkId(2), keeper, KeeperMessage::Reply(lost, Reply::Stored(7)));
            std::future::pending().await
        };
        tokio::select! {
            reply = exchange.ask(keeper, Request::List, Duration::from_secs(10)) => {
                assert_eq!(reply, Ok(Reply::Stored(7)));
            }
            () = answering => {}
        }
    }
}
