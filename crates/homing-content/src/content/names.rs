//! Finds the agent that a name means now, since a member's name passes on to its next host.

use std::time::Duration;

use homing_api::ApiError;
use homing_control::agent::{expect_answer, peer_ref};
use homing_core::io::PeerRef;
use homing_core::{Answer, Command};
use homing_types::NodeId;

use super::role::{Content, service};

/// The timeout for looking up an agent that is neither a member nor known here.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

impl Content {
    /// Returns the agent that a name, address or node ID means, whether or not it is running.
    ///
    /// # Errors
    /// `usage`, `not_found`, `ambiguous_name`.
    pub async fn find_agent(&self, text: &str) -> Result<NodeId, ApiError> {
        let peer = peer_ref(text)?;
        if let Some(id) = self.present_holder(text).await {
            self.refuse_provisional_name(text, id).await?;
            return Ok(id);
        }
        let command = Command::Resolve { peer, timeout: LOOKUP_TIMEOUT };
        expect_answer!(Answer::Resolved(found) = self.dialer.command(text, command).await?);
        Ok(found.record.node_id())
    }

    /// Works like [`Self::find_agent`], but asks only this agent's fleets.
    pub(super) async fn present_holder(&self, text: &str) -> Option<NodeId> {
        let agent = &self.dialer.agent;
        match peer_ref(text).ok()? {
            PeerRef::NodeId(id) => Some(id),
            peer => {
                // What is stored here may be about a host that has been replaced since.
                agent.ask_fleets(&peer).await.ok()?;
                agent.holder(text).await
            }
        }
    }

    /// Connects to a trusted peer, which members do only on demand, and returns whether it has worked.
    pub async fn link(&self, id: NodeId, timeout: Duration) -> bool {
        let peer = PeerRef::NodeId(id);
        let connect = Command::Connect { peer: peer.clone(), service: service(), timeout };
        let linking = async {
            for command in [connect, Command::Ping { peer, timeout }] {
                if matches!(self.dialer.agent.raw_command(command).await, Ok(Ok(_))) {
                    return true;
                }
            }
            false
        };
        tokio::time::timeout(timeout, linking).await.unwrap_or(false)
    }

    /// Returns whether this agent has joined or administers a fleet.
    pub async fn has_fleet(&self) -> bool {
        let has_fleet =
            self.dialer.agent.query(|agent| agent.fleet_state().ids(None).next().is_some());
        has_fleet.await.unwrap_or(false)
    }

    pub(super) async fn label(&self, id: NodeId) -> String {
        self.dialer.agent.summary(id).await.map_or_else(|_| id.to_string(), |it| it.label())
    }
}
