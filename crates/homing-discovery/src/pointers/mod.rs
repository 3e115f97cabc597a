//! Finds agents on public relays, which have no node to ask, by their pointers at a pkarr server.
//!
//! The core decides whether this agent has a pointer, and whose it needs. This file fetches those,
//! `publisher` stores this agent's own, and `code` finds the agent behind a code.

mod code;
mod limits;
mod publisher;
mod server;

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::join_all;
use homing_control::agent::AgentHandle;
use homing_core::io::LeadCommand;
use homing_core::{Answer, Command};
use homing_home::config::PublicServers;
use homing_home::health::Health;
use homing_types::pointer::{Pointer, PointerKey};
use homing_types::{IdentityKey, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::debug;

use limits::{FETCHES_MAX, PAUSE, WANTED_MAX};
use server::Server;

/// An agent's dealings with the lookup server.
pub struct Pointers {
    /// The settings, which apply only while the agent uses one of these relays.
    pub servers: PublicServers,
    agent: AgentHandle,
    server: Server,
    wanted: Mutex<VecDeque<(NodeId, PointerKey)>>,
    has_wanted: Notify,
    has_new_record: Notify,
}

impl Pointers {
    /// Starts the tasks, which contact nobody until the core has work for them.
    pub fn start(
        servers: PublicServers,
        agent: &AgentHandle,
        identity: IdentityKey,
        health: Arc<Health>,
    ) -> Arc<Self> {
        let pointers = Arc::new(Self {
            server: Server::new(servers.lookup.clone()),
            servers,
            agent: agent.clone(),
            wanted: Mutex::default(),
            has_wanted: Notify::new(),
            has_new_record: Notify::new(),
        });
        agent.spawn(pointers.clone().fetch_wanted());
        agent.spawn(publisher::run(pointers.clone(), identity, health));
        pointers
    }

    /// Fetches a peer's pointer soon, and gives it to the core.
    pub fn request(&self, peer: NodeId, key: PointerKey) {
        let mut wanted = self.wanted.lock();
        if wanted.len() < WANTED_MAX && !wanted.contains(&(peer, key)) {
            wanted.push_back((peer, key));
            self.has_wanted.notify_one();
        }
    }

    /// Makes this agent's pointer follow its new record.
    pub fn on_record(&self) {
        self.has_new_record.notify_one();
    }

    async fn fetch_wanted(self: Arc<Self>) {
        let mut pause = PAUSE.first;
        loop {
            let round = self.next_round();
            if round.is_empty() {
                self.has_wanted.notified().await;
                continue;
            }
            let fetches = round.into_iter().map(|(peer, key)| self.fetch(peer, key));
            let failure = join_all(fetches).await.into_iter().find_map(Result::err);
            pause = if failure.is_some() { PAUSE.after(pause) } else { PAUSE.first };
            if let Some(error) = failure {
                debug!(%error, "cannot fetch a pointer");
            }
            sleep(pause).await;
        }
    }

    fn next_round(&self) -> Vec<(NodeId, PointerKey)> {
        let mut wanted = self.wanted.lock();
        let count = wanted.len().min(FETCHES_MAX);
        wanted.drain(..count).collect()
    }

    async fn fetch(&self, peer: NodeId, key: PointerKey) -> Result<(), String> {
        if let Some((pointer, _)) = self.server.fetch(key).await? {
            let lead = LeadCommand::Pointer { peer, pointer };
            let _ = self.agent.raw_command(Command::Lead(lead)).await;
        }
        Ok(())
    }

    /// Dials a pointer, and returns the other identity that has answered there.
    async fn meet(&self, pointer: Pointer) -> Option<NodeId> {
        match self.agent.raw_command(Command::Lead(LeadCommand::Meet(pointer))).await {
            Ok(Ok(Answer::Met(peer))) => peer,
            _ => None,
        }
    }
}
