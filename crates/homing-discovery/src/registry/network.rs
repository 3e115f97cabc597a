//! Implements the registry's `Network` trait on top of the agent.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use homing_api::{ApiError, Code};
use homing_core::audit::Hash;
use homing_core::audit::witness::{self, CosignError};
use homing_core::io::{self, PeerHint, PeerRef};
use homing_core::view::PeerView;
use homing_core::{Agent, Answer, Command, Failure};
use homing_registry::entity::EntityKey;
use homing_registry::http::REGISTRY_SERVICE;
use homing_registry::members::Members;
use homing_registry::network::{
    Cosigning, Found, Layer, Network, NetworkError, NetworkPeer, NetworkStats, Submission, Tunnel,
};
use homing_streams::dialer::Dialer;
use homing_types::fleet::{FleetId, Membership};
use homing_types::{InstanceId, IpnsName, IpnsRecord, NodeId, Record, Reference, Service};

use super::announcer::Announcer;
use super::members;

/// How long a stream to a peer may take to open.
const OPEN_MAX: Duration = Duration::from_secs(5);
/// How long the agent gets to find a newer record: its neighbours' time, and then the DHT's.
const REFRESH_TIME: Duration = Duration::from_secs(3);
/// How often the agent is asked meanwhile.
const REFRESH_POLL: Duration = Duration::from_millis(250);

/// Gives a registry access to the network through this node's agent.
pub struct NodeNetwork {
    dialer: Dialer,
    purpose: Purpose,
    /// Whether the settings have the ticket of another registry.
    has_joined: bool,
}

enum Purpose {
    /// The registry role, which announces registrations.
    Registry(Announcer),
    /// The index of one search, with the members that its fleets listed.
    Search(Arc<Members>),
}

impl NodeNetwork {
    /// Creates network access for the index of one search, which accepts no registrations.
    pub fn for_search(dialer: &Dialer, members: Arc<Members>) -> Self {
        Self { dialer: dialer.clone(), purpose: Purpose::Search(members), has_joined: false }
    }

    pub(super) fn for_registry(dialer: &Dialer, announcer: Announcer, peers: &[PeerHint]) -> Self {
        let has_joined = peers
            .iter()
            .any(|it| matches!(it, PeerHint::Ticket { record, .. } if is_registry(record)));
        Self { dialer: dialer.clone(), purpose: Purpose::Registry(announcer), has_joined }
    }

    /// Queries the agent, returning the default value if the node is stopping.
    async fn look<T: Default + Send + 'static>(
        &self,
        look: impl FnOnce(&Agent) -> T + Send + 'static,
    ) -> T {
        self.dialer.agent.query(look).await.unwrap_or_default()
    }

    async fn views(&self) -> Vec<PeerView> {
        let now = self.dialer.agent.now();
        self.look(move |agent| agent.peers(now)).await
    }

    /// Returns the known records of the given claimants.
    async fn claims(&self, claimants: Vec<NodeId>) -> Vec<Record> {
        let now = self.dialer.agent.now();
        let record_of = move |agent: &Agent, id| agent.peer(now, id).record;
        self.look(move |agent| claimants.iter().filter_map(|id| record_of(agent, *id)).collect())
            .await
    }
}

#[async_trait]
impl Network for NodeNetwork {
    async fn valid_memberships(&self, mut claimed: Vec<Membership>) -> Vec<Membership> {
        let now = self.dialer.agent.now().wall;
        self.look(move |agent| {
            claimed
                .retain(|m| agent.fleet_ledger(m.fleet()).is_some_and(|l| l.check(now, m).is_ok()));
            claimed
        })
        .await
    }

    async fn members(&self) -> Option<Arc<Members>> {
        if let Purpose::Search(members) = &self.purpose {
            return Some(members.clone());
        }
        let now = self.dialer.agent.now();
        self.look(move |agent| Some(Arc::new(members::of_carrier(agent, now)))).await
    }

    async fn announce(&self, record: Record) {
        if let Purpose::Registry(announcer) = &self.purpose {
            announcer.announce(record);
        }
    }

    async fn resolve(&self, key: &EntityKey, timeout: Duration) -> Result<Found, NetworkError> {
        let peer = match key {
            EntityKey::NodeId(id) => PeerRef::NodeId(*id),
            EntityKey::Address(address) => PeerRef::Address(*address),
            EntityKey::Name(name) => PeerRef::Name(name.clone()),
            EntityKey::Member(name) => PeerRef::Member(name.clone()),
        };
        let command = Command::Resolve { peer, timeout };
        match self.dialer.agent.raw_command(command).await.map_err(|_| stopping())? {
            Ok(Answer::Resolved(found)) => Ok(Found {
                spent: found.spent.iter().map(|(layer, time)| (layer_of(*layer), *time)).collect(),
                layer: layer_of(found.layer),
                records: vec![found.record],
            }),
            Err(Failure::Ambiguous { claimants, .. }) => {
                let records = self.claims(claimants).await;
                Ok(Found { records, layer: Layer::Gossip, spent: Vec::new() })
            }
            Err(Failure::NotFound { .. }) => {
                Err(NetworkError::NotFound { asked: 4, spent: Vec::new() })
            }
            other => Err(NetworkError::Unreachable(format!("{other:?}"))),
        }
    }

    async fn newer_record(&self, stored: &Record) -> Option<Record> {
        let (id, agent) = (stored.node_id(), &self.dialer.agent);
        // The agent answers with what it has, and looks for a newer record afterwards.
        let command = Command::Resolve { peer: PeerRef::NodeId(id), timeout: REFRESH_TIME };
        agent.raw_command(command).await.ok()?.ok()?;
        for _ in 0..REFRESH_TIME.as_millis() / REFRESH_POLL.as_millis() {
            let now = agent.now();
            let known = self.look(move |agent| agent.peer(now, id).record).await;
            if let Some(newer) = known.filter(|known| known.precedence(stored).is_gt()) {
                return Some(newer);
            }
            tokio::time::sleep(REFRESH_POLL).await;
        }
        None
    }

    async fn trusts(&self, peer: NodeId) -> bool {
        let now = self.dialer.agent.now();
        let is_trusted = move |agent: &Agent| agent.access(now, peer).relation().is_trusted();
        peer == self.node_id() || self.look(is_trusted).await
    }

    async fn link_registries(&self, wanted: BTreeSet<NodeId>) {
        let _ = self.dialer.agent.raw_command(Command::LinkRegistries(wanted)).await;
    }

    async fn linked_registries(&self) -> Vec<(NodeId, InstanceId)> {
        self.look(Agent::linked_registries).await
    }

    async fn leaves_to_mesh(&self, fleets: Vec<FleetId>) -> bool {
        let now = self.dialer.agent.now();
        let has_own_registry = move |agent: &Agent| {
            let linked = agent.linked_registries().into_iter();
            let records = linked.filter_map(|(peer, _)| agent.peer(now, peer).record);
            records.flat_map(|it| Membership::of_record(&it)).any(|it| fleets.contains(&it.fleet()))
        };
        // Gossip can come before the link to a fleet's registry, which may be far along the chain.
        self.has_joined || self.look(has_own_registry).await
    }

    async fn send(&self, peer: NodeId, message: Vec<u8>) -> bool {
        let sent = self.dialer.agent.raw_command(Command::Registry { peer, message }).await;
        matches!(sent, Ok(Ok(Answer::Done { changed: true })))
    }

    async fn open(&self, peer: NodeId, service: &Service) -> Result<Box<dyn Tunnel>, NetworkError> {
        let opened = self.dialer.connect(&peer.to_string(), service, OPEN_MAX).await;
        match opened {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(refusal(peer, service, &error)),
        }
    }

    async fn registries(&self) -> Vec<NodeId> {
        let trusted = self.views().await.into_iter();
        let serving = trusted.filter(|p| p.trust.relation.is_trusted() && serves(p));
        serving.map(|p| p.node_id).collect()
    }

    async fn peers(&self) -> Vec<NetworkPeer> {
        let connected = self.views().await.into_iter().filter(|p| !p.links.is_empty());
        connected.map(|p| summary(&p)).collect()
    }

    async fn reference(&self, name: &IpnsName, timeout: Duration) -> Option<IpnsRecord> {
        let key = io::ReferenceKey::Ipns(*name);
        let command = Command::ResolveReference { key: key.clone(), timeout };
        match self.dialer.agent.raw_command(command).await {
            Ok(Ok(Answer::ReferenceResolved(found))) => Some(found.reference.record),
            // A record that has expired still outranks the earlier ones.
            _ => self.look(move |agent| Some(agent.known_reference(&key)?.record)).await,
        }
    }

    async fn withdrawal(&self, name: &IpnsName) -> Option<IpnsRecord> {
        let name = *name;
        self.look(move |agent| agent.reference_state().withdrawal(&name)).await
    }

    async fn offer_reference(&self, record: IpnsRecord) -> bool {
        let reference = Reference { record, binding: None };
        let offer = Command::Reference(io::ReferenceCommand::Offer(Box::new(reference)));
        self.dialer.agent.command("the record", offer).await.is_ok()
    }

    async fn witness_key(&self) -> Option<String> {
        self.look(|agent| Some(agent.witness_key().to_string())).await
    }

    async fn cosign(&self, asked: Submission) -> Cosigning {
        let Submission { delegation, note, old, proof } = asked;
        let proof = proof.into_iter().map(Hash).collect();
        let submission = witness::Submission { delegation, note, old, proof };
        match self.dialer.agent.raw_command(Command::Cosign(Box::new(submission))).await {
            Ok(Ok(Answer::Cosigned(Ok(cosigned)))) => Cosigning::Line(cosigned.line),
            Ok(Ok(Answer::Cosigned(Err(why)))) => match why {
                CosignError::Unknown => Cosigning::Unknown,
                CosignError::Signature => Cosigning::Signature,
                CosignError::Malformed => Cosigning::Malformed,
                CosignError::Conflict { held } => Cosigning::Conflict(held),
                CosignError::Proof => Cosigning::Proof,
                CosignError::Full => Cosigning::Busy,
            },
            _ => Cosigning::Busy,
        }
    }

    async fn stats(&self) -> NetworkStats {
        let now = self.dialer.agent.now();
        self.look(move |agent| {
            let dht = agent.dht_view(now);
            NetworkStats {
                peers: agent.peers(now).iter().filter(|p| !p.links.is_empty()).count() as u64,
                gossip_entries: agent.gossip_view().map_or(0, |view| view.entries as u64),
                dht_contacts: dht.as_ref().map(|view| view.contacts.len() as u64),
                dht_values: dht.as_ref().map(|view| view.values as u64),
            }
        })
        .await
    }

    fn node_id(&self) -> NodeId {
        self.dialer.agent.node_id
    }
}

/// Returns whether the peer advertises the registry service.
fn serves(peer: &PeerView) -> bool {
    peer.record.as_ref().is_some_and(is_registry)
}

fn is_registry(record: &Record) -> bool {
    record.services.iter().any(|service| service.as_str() == REGISTRY_SERVICE)
}

/// Returns the public description of a peer, which omits its addresses.
fn summary(peer: &PeerView) -> NetworkPeer {
    let roles = [("public", peer.neighbour), ("registry", serves(peer))];
    NetworkPeer {
        node_id: peer.node_id,
        name: peer.record.as_ref().and_then(|r| r.name.as_ref()).map(ToString::to_string),
        roles: roles.iter().filter(|(_, has)| *has).map(|(role, _)| (*role).to_owned()).collect(),
        path: "connected".to_owned(),
    }
}

fn layer_of(layer: io::Layer) -> Layer {
    match layer {
        io::Layer::Local => Layer::Local,
        io::Layer::Neighbours => Layer::Neighbours,
        io::Layer::Gossip => Layer::Gossip,
        io::Layer::Dht => Layer::Dht,
    }
}

fn refusal(peer: NodeId, service: &Service, error: &ApiError) -> NetworkError {
    match error.code {
        code if code.denies_access() || code == Code::NoSuchService => {
            NetworkError::Refused { peer, service: service.clone() }
        }
        _ => NetworkError::Unreachable(error.to_string()),
    }
}

fn stopping() -> NetworkError {
    NetworkError::Unreachable("this node is stopping".to_owned())
}
