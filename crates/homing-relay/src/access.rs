//! Access control for the relay: open, or limited to a list of node IDs and fleets.
//!
//! The relay authenticates endpoint keys, so a client proves its identity with a [`RelayPass`].
//! Both ends of a relayed connection are clients: both must be on the list and have the relay
//! configured. [`crate::RelayServer::set_access`] disconnects clients removed from the list.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};

use homing_control::agent::AgentHandle;
use homing_fleet::fleet_pass::{FleetPass, SEPARATOR};
use homing_transport::relay_pass::RelayPass;
use homing_types::fleet::FleetId;
use homing_types::{Generation, InstanceId, NodeId};
use iroh::EndpointId;
use iroh_relay::server::{Access, AccessControl, ClientRequest, ConnectionId};
use parking_lot::{Mutex, RwLock};

use crate::fleet_access::FleetAccess;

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
pub(crate) struct Gate {
    state: Arc<GateState>,
    clients_max: usize,
}

#[derive(Debug)]
struct GateState {
    access: RwLock<RelayAccess>,
    clients: Mutex<HashMap<ConnectionId, Client>>,
    fleets: OnceLock<FleetAccess>,
    /// The relay's node, which knows the latest keys of its clients.
    agent: OnceLock<AgentHandle>,
}

/// A connected client.
#[derive(Clone, Debug)]
struct Client {
    endpoint: EndpointId,
    /// Its identity, if it sent a pass.
    holder: Option<NodeId>,
    pass: Option<Arc<FleetPass>>,
}

impl Gate {
    pub(crate) fn new(access: RelayAccess, clients_max: usize) -> Self {
        let state = GateState {
            access: access.into(),
            clients: Mutex::default(),
            fleets: OnceLock::new(),
            agent: OnceLock::new(),
        };
        Self { state: Arc::new(state), clients_max }
    }

    /// Returns a gate with the same rule and the same clients that is never full.
    pub(crate) fn unlimited(&self) -> Self {
        Self { state: self.state.clone(), clients_max: usize::MAX }
    }

    /// Replaces the rule and returns the connected endpoints that it excludes.
    pub(crate) fn set(&self, access: RelayAccess) -> Vec<EndpointId> {
        let clients = self.clients();
        let out = clients.values().filter(|client| !allows(&access, client.holder));
        let out = out.map(|client| client.endpoint).collect();
        *self.state.access.write() = access;
        out
    }

    pub(crate) fn set_agent(&self, agent: &AgentHandle) {
        self.state.agent.get_or_init(|| agent.clone());
    }

    pub(crate) fn set_fleets(&self, fleets: FleetAccess) {
        self.state.fleets.get_or_init(|| fleets);
    }

    /// Returns whether the members of a fleet could connect without being listed themselves.
    pub(crate) fn admits_fleet(&self, fleet: FleetId) -> bool {
        let is_listed = self.state.fleets.get().is_some_and(|it| it.fleets.contains(&fleet));
        is_listed || allows(&self.state.access.read(), None)
    }

    /// Lists the identities that are connected.
    pub(crate) fn holders(&self) -> Vec<NodeId> {
        let holders: BTreeSet<_> = self.clients().values().filter_map(|c| c.holder).collect();
        holders.into_iter().collect()
    }

    /// Lists the connected endpoints of an identity that would no longer be admitted.
    pub(crate) async fn denied_endpoints(&self, holder: NodeId) -> Vec<EndpointId> {
        let clients: Vec<_> =
            self.clients().values().filter(|c| c.holder == Some(holder)).cloned().collect();
        let mut denied = Vec::new();
        for client in clients {
            if self.check(Ok(holder), client.pass.as_deref().cloned()).await.is_err() {
                denied.push(client.endpoint);
            }
        }
        denied
    }

    /// Returns the number of connected clients.
    pub(crate) fn count(&self) -> usize {
        self.clients().len()
    }

    async fn decide(&self, request: &ClientRequest) -> Result<Client, String> {
        let endpoint = InstanceId(*request.endpoint_id().as_bytes());

        // A missing or invalid pass is not a denial yet, because an open relay needs none.
        let signer = match request.auth_token() {
            Some(token) => token
                .split(SEPARATOR)
                .next()
                .unwrap_or_default()
                .parse::<RelayPass>()
                .and_then(|pass| pass.signer(endpoint))
                .map_err(|error| error.to_string()),
            None => Err("this relay requires a pass".to_owned()),
        };

        if let Ok((holder, generation)) = signer
            && self.is_barred(holder, generation).await
        {
            return Err("its owner has declared this key stolen; use the latest one".to_owned());
        }

        let holder = signer.map(|(holder, _)| holder);
        let token = self.state.fleets.get().and(request.auth_token());
        let pass = token.and_then(|token| FleetPass::parse(&token));
        self.check(holder.clone(), pass.clone()).await?;

        Ok(Client {
            endpoint: request.endpoint_id(),
            holder: holder.ok(),
            pass: pass.map(Arc::new),
        })
    }

    /// Returns whether this relay is restricted, and knows a key to be stolen. One that is only
    /// replaced still passes, because its host may be handing its work over.
    async fn is_barred(&self, holder: NodeId, generation: Generation) -> bool {
        let is_open = allows(&self.state.access.read(), None);
        let Some(agent) = self.state.agent.get().filter(|_| !is_open) else { return false };
        agent.query(move |agent| agent.is_stolen(holder, generation)).await.unwrap_or(false)
    }

    async fn check(
        &self,
        holder: Result<NodeId, String>,
        pass: Option<FleetPass>,
    ) -> Result<(), String> {
        let known = holder.as_ref().ok().copied();
        if allows(&self.state.access.read(), known) {
            return Ok(());
        }
        match (holder?, self.state.fleets.get()) {
            (holder, Some(fleets)) => fleets.check(holder, pass).await,
            (_, None) => Err("this identity is not on the relay's list".to_owned()),
        }
    }

    fn clients(&self) -> parking_lot::MutexGuard<'_, HashMap<ConnectionId, Client>> {
        self.state.clients.lock()
    }
}

fn allows(access: &RelayAccess, holder: Option<NodeId>) -> bool {
    match access {
        RelayAccess::Open => true,
        RelayAccess::AllowList(list) => holder.is_some_and(|h| list.contains(&h)),
    }
}

fn deny(request: &ClientRequest, reason: String) -> Access {
    let endpoint = request.endpoint_id();
    tracing::debug!(endpoint = %endpoint.fmt_short(), error = reason, "a client was denied");
    Access::Deny { reason: Some(reason) }
}

impl AccessControl for Gate {
    async fn on_connect(&self, request: &ClientRequest) -> Access {
        match self.decide(request).await {
            Ok(client) => {
                let mut clients = self.clients();
                if clients.len() >= self.clients_max {
                    return deny(request, "the relay has too many clients".to_owned());
                }
                clients.insert(request.connection_id(), client);
                Access::Allow
            }
            Err(reason) => deny(request, reason),
        }
    }

    fn on_disconnect(&self, _endpoint: EndpointId, connection: ConnectionId) {
        self.clients().remove(&connection);
    }
}
