//! A running agent, as embedding programs and the local API use it.
//!
//! Clones of a [`Node`] share one agent. It runs until [`Node::stop`] or a permanent store failure;
//! [`Node::stopped`] reports which.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use homing_api::ApiError;
use homing_api::streams::Protocol;
use homing_audit::anchoring::AnchorWatch;
use homing_audit::attestation::Attester;
use homing_audit::audit::history::History;
use homing_content::content::Content;
use homing_content::message_state::MessageState;
use homing_control::agent::AgentHandle;
use homing_control::events::Events;
use homing_core::{Agent, Answer, Command};
use homing_discovery::registry::RegistryRole;
use homing_expose::exposure::Exposures;
use homing_expose::gateway::GatewayRole;
use homing_expose::tun::Interface;
use homing_expose::tunnels::Tunnels;
use homing_fleet::startup::Join;
use homing_home::config::{Setting, Settings};
use homing_home::health::Health;
use homing_home::home::Home;
use homing_home::store::StoreCounts;
use homing_os::clock::Clock;
use homing_os::opaque::Opaque;
use homing_relay::role::RelayRole;
use homing_streams::dialer::Dialer;
use homing_streams::streams::{Listener, Stream, Streams};
use homing_transport::Transport;
use homing_types::{Address, NodeId, PublicKey, Service, Wall};
use tokio::sync::watch;

use crate::cards::Cards;

/// A running agent. Cheap to clone.
#[derive(Clone)]
pub struct Node {
    pub(crate) shared: Opaque<Shared>,
}

/// The state shared by all clones of a node.
pub(crate) struct Shared {
    pub(crate) public_key: PublicKey,
    pub(crate) home: Home,
    pub(crate) config: Settings,
    /// The values as they were given, with their origins. They are only shown.
    pub(crate) listed_settings: Vec<Setting>,
    pub(crate) clock: Clock,
    pub(crate) started: Wall,
    pub(crate) agent: AgentHandle,
    pub(crate) dialer: Dialer,
    pub(crate) transport: Transport,
    pub(crate) streams: Arc<Streams>,
    pub(crate) calls: Arc<homing_call_log::CallLog>,
    pub(crate) drain: Arc<homing_streams::drain::Drain>,
    pub(crate) events: Arc<Events>,
    /// Records received by gossip.
    pub(crate) gossiped: tokio::sync::broadcast::Sender<homing_types::Record>,
    /// Messages from other registries, with their senders.
    pub(crate) registry_messages: tokio::sync::broadcast::Sender<(homing_types::NodeId, Vec<u8>)>,
    pub(crate) health: Arc<Health>,
    pub(crate) databases: Arc<homing_home::database_watch::DatabaseWatch>,
    /// Incoming messages and the outcomes of sent ones.
    pub(crate) message_state: Arc<MessageState>,
    /// The anchoring backlog of the audit log.
    pub(crate) anchored: AnchorWatch,
    pub(crate) history: Arc<History>,
    /// The references for which this run has looked for lost audit entries, and whether all keepers
    /// have answered. It is `None` in the home where the key was made.
    pub(crate) inherited: Option<tokio::sync::Mutex<BTreeMap<homing_types::ReferenceName, bool>>>,
    pub(crate) store_counts: Arc<StoreCounts>,
    pub(crate) relay: Option<Arc<RelayRole>>,
    pub(crate) registry: Option<RegistryRole>,
    pub(crate) gateway: Option<GatewayRole>,
    pub(crate) tunnels: Tunnels,
    pub(crate) catalogue: homing_mcp_client::Catalogue,
    pub(crate) tool_calls: homing_mcp_client::Calls,
    pub(crate) tool_clients: homing_mcp_client::RemoteClients,
    pub(crate) console: Option<Arc<crate::console::Console>>,
    pub(crate) lan: homing_discovery::lan::Lan,
    pub(crate) pointers: Arc<homing_discovery::pointers::Pointers>,
    pub(crate) members: homing_fleet::member_cache::MemberCache,
    pub(crate) search_index: crate::search_index::SearchIndex,
    /// The join that this start has made.
    pub(crate) first_join: OnceLock<Option<Join>>,
    pub(crate) monitoring: Arc<homing_monitoring::Monitoring>,
    pub(crate) planner: crate::planner::Planner,
    /// The address of the DNS server.
    pub(crate) dns: Option<std::net::SocketAddr>,
    pub(crate) tun: Option<Arc<Interface>>,
    pub(crate) exposures: Arc<Exposures>,
    pub(crate) forwards: crate::forwards::Table,
    /// Held between the plan of a change to a grant, a share or a membership, and that change.
    pub(crate) changing: tokio::sync::Mutex<()>,
    pub(crate) attester: Arc<Attester>,
    pub(crate) cards: Cards,
    pub(crate) call_maps: homing_monitoring::call_map::Gatherer,
    /// Content-addressed files.
    pub(crate) content: Arc<Content>,
    /// DHT lookups that the local user asked for.
    pub(crate) dht_lookups: AtomicU64,
    /// Set once the relay, the local API and the home are released.
    pub(crate) down: watch::Receiver<bool>,
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({})", self.node_id().fmt_short())
    }
}

impl Node {
    /// Returns the node ID.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.shared.public_key.node_id()
    }

    /// Returns the permanent address.
    #[must_use]
    pub fn address(&self) -> Address {
        Address::of(&self.node_id())
    }

    /// Returns the home directory.
    #[must_use]
    pub fn home(&self) -> &Home {
        &self.shared.home
    }

    /// Opens a stream to a service of a trusted peer, retrying once if the peer has moved.
    ///
    /// # Errors
    /// `peer_not_trusted`, `scope_denied`, `no_such_service`, `peer_offline`, `no_route`,
    /// `timeout`.
    pub async fn connect(
        &self,
        peer: &str,
        service: &Service,
        timeout: Duration,
    ) -> Result<Stream, ApiError> {
        self.shared.dialer.connect(peer, service, timeout).await
    }

    /// Exposes a service to the peers trusted for it, until the listener is dropped.
    ///
    /// # Errors
    /// `usage` if the name is reserved, `already_exists` if it is in use.
    pub fn listen(&self, service: Service) -> Result<Listener, ApiError> {
        self.listen_as(service, Protocol::Bytes)
    }

    /// Exposes a service like [`Node::listen`] and announces its protocol to callers.
    ///
    /// # Errors
    /// `usage` if the name is reserved, `already_exists` if it is in use.
    pub fn listen_as(&self, service: Service, protocol: Protocol) -> Result<Listener, ApiError> {
        self.shared.streams.listen(service, protocol, None)
    }

    /// Notifies every peer, stops the node and waits until everything is closed. This cuts running
    /// requests; [`Node::drain`] lets them finish.
    ///
    /// # Errors
    /// The same as [`Node::stopped`].
    pub async fn stop(&self) -> Result<(), ApiError> {
        self.shared.agent.request_stop().await;
        self.stopped().await
    }

    /// Waits until the node has stopped, for whatever reason.
    ///
    /// # Errors
    /// `disk_full`, `permission_denied` or `internal` when the store failed.
    pub async fn stopped(&self) -> Result<(), ApiError> {
        let mut down = self.shared.down.clone();
        let _ = down.wait_for(|down| *down).await;
        self.shared.agent.failure().map_or(Ok(()), Err)
    }

    /// Subscribes to events.
    #[must_use]
    pub fn events(&self) -> tokio::sync::broadcast::Receiver<homing_api::events::Event> {
        self.shared.events.subscribe()
    }

    /// Subscribes to verified records from gossip; after `Lagged`, catch up with
    /// [`Node::gossip_records`].
    #[must_use]
    pub fn records_heard(&self) -> tokio::sync::broadcast::Receiver<homing_types::Record> {
        self.shared.gossiped.subscribe()
    }

    /// Lists up to `max` gossiped records after `after`, ordered by node ID.
    ///
    /// # Errors
    /// Fails if the agent has stopped.
    pub async fn gossip_records(
        &self,
        after: Option<NodeId>,
        max: usize,
    ) -> Result<Vec<homing_types::Record>, ApiError> {
        self.query(move |agent| agent.gossip_records(after, max)).await
    }

    /// Spreads a locally registered record by gossip and the DHT, and returns whether it was new.
    ///
    /// # Errors
    /// Fails if the record has expired, both layers are off or the agent has stopped.
    pub async fn offer(&self, record: homing_types::Record) -> Result<bool, ApiError> {
        let what = record.node_id().to_string();
        let answer = self.command(&what, Command::Offer { record: Box::new(record) }).await?;
        Ok(matches!(answer, Answer::Done { changed: true }))
    }

    pub(crate) async fn command(&self, what: &str, command: Command) -> Result<Answer, ApiError> {
        self.shared.dialer.command(what, command).await
    }

    pub(crate) async fn query<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Agent) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.shared.agent.query(read).await
    }
}
