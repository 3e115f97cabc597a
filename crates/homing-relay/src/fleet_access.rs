//! Admits the members of certain fleets to a relay, and the nodes of those fleets' other relays.
//!
//! The relay's own agent follows the ledgers of its clients' fleets, so it knows about removals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use homing_control::agent::AgentHandle;
use homing_core::Agent;
use homing_fleet::fleet_pass::FleetPass;
use homing_fleet::view::ends_only_token;
use homing_transport::relay_node;
use homing_types::fleet::{FleetError, FleetId, Ledger};
use homing_types::{NodeId, Now, RelayRef};
use parking_lot::Mutex;

/// The interval at which the lists are read, and relays with an unknown node are asked for it.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which all listed relays are asked, because one may have a new identity.
const NODE_REFRESH: Duration = Duration::from_secs(60);

/// The fleets whose members may use a relay.
#[derive(Clone, Debug)]
pub struct FleetAccess {
    /// The IDs of the fleets that the relay admits.
    pub fleets: Vec<FleetId>,
    /// The relay's own agent, which holds the state of those fleets.
    pub agent: AgentHandle,
    /// The node of each listed relay that has answered.
    relay_nodes: Arc<Mutex<BTreeMap<RelayRef, NodeId>>>,
}

impl FleetAccess {
    /// Starts to follow the fleets' lists of relays, until the agent stops.
    pub(crate) fn start(fleets: &[FleetId], agent: &AgentHandle) -> Self {
        let access =
            Self { fleets: fleets.to_vec(), agent: agent.clone(), relay_nodes: Arc::default() };
        agent.spawn(access.clone().follow_relays());
        access
    }

    async fn follow_relays(self) {
        let mut refreshed = self.agent.now().mono;
        while let Some(mut relays) = self.listed_relays().await {
            self.relay_nodes.lock().retain(|relay, _| relays.contains(relay));
            let now = self.agent.now().mono;
            if now.since(refreshed) < NODE_REFRESH {
                relays.retain(|relay| !self.relay_nodes.lock().contains_key(relay));
            } else {
                refreshed = now;
            }
            join_all(relays.into_iter().map(|relay| self.learn_node(relay))).await;
            tokio::time::sleep(LIST_INTERVAL).await;
        }
    }

    async fn listed_relays(&self) -> Option<Vec<RelayRef>> {
        let fleets = self.fleets.clone();
        let listed = self.agent.query(move |agent| {
            let ledgers = fleets.iter().filter_map(|fleet| agent.fleet_ledger(*fleet));
            ledgers.flat_map(Ledger::relays).collect::<Vec<_>>()
        });
        listed.await.ok()
    }

    async fn learn_node(&self, relay: RelayRef) {
        if let Ok(node) = relay_node::fetch(&relay).await {
            self.relay_nodes.lock().insert(relay, node);
        }
    }

    /// Checks a client. The denial lists the fleet IDs, which prompts members to send their proof.
    pub(crate) async fn check(
        &self,
        client: NodeId,
        pass: Option<FleetPass>,
    ) -> Result<(), String> {
        // The node of a fleet's other relay need not be a member.
        if self.relay_nodes.lock().values().any(|node| *node == client) {
            return Ok(());
        }

        // A proof counts only for the identity that the client has shown to be its own.
        let (now, fleets) = (self.agent.now(), self.fleets.clone());
        let pass = pass.filter(|FleetPass { membership, .. }| {
            membership.node_id() == client && fleets.contains(&membership.fleet())
        });
        let verdict = self.agent.query(move |agent| {
            // An agent that moved with only its key has no proof until it has connected.
            if fleets.iter().any(|fleet| agent.can_return(now, *fleet, client)) {
                return Some(Ok(()));
            }
            let pass = pass?;
            let is_in_doubt = agent.fleet_state().may_have_lost(&pass.membership);
            match verify(agent, now, pass) {
                // A denial without a cause is not final, so the host keeps trying.
                Err(error) if is_in_doubt && ends_only_token(&error) => None,
                verdict => Some(verdict),
            }
        });

        let cause = match verdict.await.ok().flatten() {
            // Without the relay, a new member cannot reach the agent that counts invitation uses.
            Some(Ok(()) | Err(FleetError::Uncounted)) => return Ok(()),
            Some(Err(error)) => format!(" ({error})"),
            None => String::new(),
        };

        let ids: Vec<_> = self.fleets.iter().map(ToString::to_string).collect();
        Err(format!("this relay admits only members of fleet {}{cause}", ids.join(", ")))
    }
}

fn verify(agent: &Agent, now: Now, pass: FleetPass) -> Result<(), FleetError> {
    let FleetPass { membership, mut notices } = pass;
    let empty = || Ledger::new(membership.fleet(), membership.fleet_name().clone());
    let mut ledger = agent.fleet_ledger(membership.fleet()).cloned().unwrap_or_else(empty);
    notices.push(membership.notice().clone());
    ledger.merge(now.wall, notices);
    // A member that was away learns of an extension only through the relay.
    if ledger.can_return(now.wall, &membership) {
        return Ok(());
    }
    ledger.check(now.wall, &membership)
}
