//! Access control for the relay: open, or limited to a list of node IDs and fleets.
//!
//! The relay authenticates endpoint keys, so a client proves its identity with a [`RelayPass`].
//! Both ends of a relayed connection are clients: both must be on the list and have the relay
//! configured. [`super::RelayServer::set_access`] disconnects clients removed from the list.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use homing_base::{InstanceId, NodeId};
use iroh::EndpointId;
use iroh_relay::server::{Access, AccessControl, ClientRequest, ConnectionId};
use parking_lot::{Mutex, RwLock};

use super::fleet_access::FleetAccess;
use super::fleet_pass::{FleetPass, SEPARATOR};
use super::pass::RelayPass;

/// The relay's access policy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RelayAccess {
    /// Any client may connect.
    #[default]
    Open,
    /// Only these identities may connect.
    AllowList(BTreeSet<NodeId>),
}

/// Enforces the access rule and the client limit for iroh's relay.
#[derive(Clone, Debug)]
pub(super) struct Gate(Arc<GateState>);

#[derive(Debug)]
struct GateState {
    access: RwLock<RelayAccess>,
    clients: Mutex<HashMap<ConnectionId, Client>>,
    clients_max: usize,
    fleets: OnceLock<FleetAccess>,
}

/// A connected client's endpoint and, if it sent a pass, its identity and proof of membership.
type Client = (EndpointId, Option<NodeId>, Option<FleetPass>);

impl Gate {
    pub(super) fn new(access: RelayAccess, clients_max: usize) -> Self {
        Self(Arc::new(GateState {
            access: access.into(),
            clients: Mutex::default(),
            clients_max,
            fleets: OnceLock::new(),
        }))
    }

    /// Replaces the rule and returns the connected endpoints that it excludes.
    pub(super) fn set(&self, access: RelayAccess) -> Vec<EndpointId> {
        let clients = self.clients();
        let out = clients.values().filter(|(_, holder, _)| !allows(&access, *holder));
        let out = out.map(|(endpoint, ..)| *endpoint).collect();
        *self.0.access.write() = access;
        out
    }

    pub(super) fn set_fleets(&self, fleets: FleetAccess) {
        self.0.fleets.get_or_init(|| fleets);
    }

    /// Lists the connected endpoints that would no longer be admitted.
    pub(super) async fn former_members(&self) -> Vec<EndpointId> {
        let clients: Vec<Client> = self.clients().values().cloned().collect();
        let mut former = Vec::new();
        for (endpoint, holder, pass) in clients {
            if self.check(holder.ok_or_else(String::new), pass).await.is_err() {
                former.push(endpoint);
            }
        }
        former
    }

    /// Returns the number of connected clients.
    pub(super) fn count(&self) -> usize {
        self.clients().len()
    }

    async fn decide(&self, request: &ClientRequest) -> Result<Client, String> {
        let endpoint = InstanceId(*request.endpoint_id().as_bytes());
        let holder = match request.auth_token() {
            Some(token) => token
                .split(SEPARATOR)
                .next()
                .unwrap_or_default()
                .parse::<RelayPass>()
                .and_then(|pass| pass.holder(endpoint))
                .map_err(|e| e.to_string()),
            None => Err("this relay requires a pass".to_owned()),
        };
        let token = self.0.fleets.get().and(request.auth_token());
        let pass = token.and_then(|token| FleetPass::parse(&token));
        self.check(holder.clone(), pass.clone()).await?;
        Ok((request.endpoint_id(), holder.ok(), pass))
    }

    async fn check(
        &self,
        holder: Result<NodeId, String>,
        pass: Option<FleetPass>,
    ) -> Result<(), String> {
        let known = holder.as_ref().ok().copied();
        if allows(&self.0.access.read(), known) {
            return Ok(());
        }
        match (holder?, self.0.fleets.get()) {
            (holder, Some(fleets)) => fleets.check(holder, pass).await,
            (_, None) => Err("this identity is not on the relay's list".to_owned()),
        }
    }

    fn clients(&self) -> parking_lot::MutexGuard<'_, HashMap<ConnectionId, Client>> {
        self.0.clients.lock()
    }
}

fn allows(access: &RelayAccess, holder: Option<NodeId>) -> bool {
    match access {
        RelayAccess::Open => true,
        RelayAccess::AllowList(list) => holder.is_some_and(|h| list.contains(&h)),
    }
}

impl AccessControl for Gate {
    async fn on_connect(&self, request: &ClientRequest) -> Access {
        match self.decide(request).await {
            Ok(client) => {
                let mut clients = self.clients();
                if clients.len() >= self.0.clients_max {
                    return Access::Deny {
                        reason: Some("the relay has too many clients".to_owned()),
                    };
                }
                clients.insert(request.connection_id(), client);
                Access::Allow
            }
            Err(reason) => {
                tracing::debug!(error = reason, "a client was denied");
                Access::Deny { reason: Some(reason) }
            }
        }
    }

    fn on_disconnect(&self, _endpoint: EndpointId, connection: ConnectionId) {
        self.clients().remove(&connection);
    }
}
