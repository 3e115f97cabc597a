//! Binds the sockets of a starting node, and wires its roles together.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use homing_audit::anchoring;
use homing_audit::attestation::Attester;
use homing_audit::audit::AuditLog;
use homing_audit::audit::history::History;
use homing_audit::audit::marks::Opening;
use homing_content::content::{self, Content};
use homing_content::message_state::MessageState;
use homing_control::agent::AgentHandle;
use homing_control::events::Events;
use homing_core::Agent;
use homing_core::audit::history::Link;
use homing_core::io::{GossipSettings, ReferenceSettings};
use homing_core::restrictions::StartRestrictions;
use homing_discovery::lan::Lan;
use homing_discovery::pointers::Pointers;
use homing_discovery::registry::BoundRegistry;
use homing_discovery::{dns, gossip_restore};
use homing_expose::exposure::Exposures;
use homing_expose::gateway::GatewayRole;
use homing_expose::tun::Interface;
use homing_expose::tunnels::Tunnels;
use homing_fleet::oidc::Admission;
use homing_fleet::startup::Startup;
use homing_home::config::{Setting, Settings};
use homing_home::database_watch::DatabaseWatch;
use homing_home::health::Health;
use homing_home::home::{Home, HomeLock};
use homing_home::identity_file;
use homing_home::origin::Origin;
use homing_home::store::{Contents, Store};
use homing_mcp_client::entry::Assistants;
use homing_monitoring::Monitoring;
use homing_os::clock::Clock;
use homing_os::opaque::Opaque;
use homing_os::task;
use homing_relay::role::RelayRole;
use homing_streams::dialer::Dialer;
use homing_transport::{Proxy, Transport, TransportConfig, TransportError, TransportEvent};
use homing_types::{IdentityKey, Service};
use tokio::sync::{Notify, broadcast, mpsc, watch};

use crate::api::{self, ApiSocket};
use crate::cards::Cards;
use crate::declared::Declared;
use crate::driver::{Driver, GOSSIPED_MAX, REGISTRY_MESSAGES_MAX};
use crate::node::{Node, Shared};
use crate::requirements::StoredRequirements;
use crate::restrictions::given_settings;
use crate::services::{offer_services, start_services};
use crate::start_error::StartError;
use crate::supervisor::{Teardown, supervise};
use crate::{VERSION, console, preflight};

/// The resources that are acquired before any task runs.
pub(crate) struct Resources {
    pub program: Option<PathBuf>,
    pub takeover: bool,
    pub interrupt: Arc<Notify>,
    pub listed_settings: Vec<Setting>,
    pub config: Settings,
    pub clock: Clock,
    pub home: Home,
    pub key: IdentityKey,
    pub is_key_new: bool,
    pub origin: Origin,
    pub health: Arc<Health>,
    pub fleets: Startup,
    pub admission: Admission,
    pub proxy: Option<Proxy>,
    pub store: Store,
    pub contents: Contents,
    pub relay: Option<Arc<RelayRole>>,
    pub registry: Option<BoundRegistry>,
    pub tun: Option<Arc<Interface>>,
    pub declared: Declared,
}

impl Resources {
    /// Starts every role and the agent.
    pub(crate) async fn run(
        mut self,
        lock: HomeLock,
        socket: Option<PathBuf>,
    ) -> Result<Node, StartError> {
        let (transport, wire) = self.bind().await?;
        self.remember_port(&transport).await;
        let api = socket.as_deref().map(ApiSocket::bind).transpose()?;
        let restrictions = StartRestrictions {
            declared: self.declared.save_requirements(&self.home)?,
            settings: given_settings(&self.listed_settings),
        };
        let has_relay = !self.relays().is_empty() || !self.fleets.token_relays.is_empty();
        let has_moved = !self.is_key_new && self.contents.stored.own_record.is_none();
        let (mut core, services) = (self.agent(&transport), self.services());
        let history = &self.config.audit;
        let is_alone = !has_relay && self.config.peers.is_empty() && history.keepers.is_empty();
        let link = self.is_key_new.then_some(Link::First).or(is_alone.then_some(Link::Unanswered));
        let audit =
            self.open_audit_log(Opening::new(transport.instance(), history.place()), link).await;

        let Self { config, clock, home, health, store, mut fleets, .. } = self;
        let (agent, queue, ended_sender) = AgentHandle::new(self.key.node_id(), clock);
        let dialer = Dialer::new(agent.clone(), transport.clone(), health.clone());
        dialer.streams.windows.get_or_init(|| transport.window_access());
        if config.tcp_lanes {
            dialer.streams.lanes.get_or_init(|| transport.lane_access());
        }
        let monitoring = Monitoring::start(&dialer, config.otlp.clone(), config.name.as_ref());
        if let Some(relay) = &self.relay {
            relay.admit_fleets(&config.relay.fleets, &agent);
        }
        dialer.is_sandboxed.store(core.is_sandboxed(), Ordering::Relaxed);
        let tunnels = Tunnels::new(&config.gateway, &dialer);
        // An embedded node must not open a port unasked.
        let gateway = match &socket {
            Some(socket) => {
                let entry = Assistants::new(homing_api::Client::new(socket));
                let gateway = tunnels.gateway().with_tools(entry);
                let started = GatewayRole::start(&config.gateway, &home, &dialer, gateway).await;
                started.map_err(|source| StartError::of_gateway(&config.gateway, source))?
            }
            None => None,
        };
        let dns = dns::start(&config.dns, &dialer).await;
        let console = console::start(socket, config.console_listen, &dialer).await;
        let (events, gossiped) =
            (Arc::new(Events::default()), broadcast::Sender::new(GOSSIPED_MAX));
        let gossip_restored = task::spawn(gossip_restore::run(home.database(), agent.clone()));
        let registry_messages = broadcast::Sender::new(REGISTRY_MESSAGES_MAX);
        let registry = self.registry.map(|registry| {
            let updates = (gossiped.subscribe(), events.subscribe());
            registry.serve(
                &dialer,
                &config.peers,
                updates,
                registry_messages.subscribe(),
                gossip_restored,
            )
        });
        let streams = dialer.streams.clone();
        let attester = Attester::start(&dialer, &config.attest, &home);
        core.set_restrictions(attester.file.requirements(), &restrictions);
        let required = Box::new(StoredRequirements(attester.clone()));
        let exposures =
            Exposures::load(&home, services, agent.clone(), streams, health.clone(), required)
                .with_lister(homing_mcp_client::list_own);
        exposures.secret_files.add_keys(&home, &config);
        let exposures = Arc::new(exposures.starting_with(&home, self.declared.services));
        if has_moved {
            exposures.missing.on_arrival(clock.now().wall);
        }
        let (calls, check) = (&dialer.streams.calls, homing_fleet::key_proof::verify);
        let history = History::start(&config, &home, &audit, calls, &agent, check);
        history.start_recall(self.origin.is_first);
        if link.is_none() {
            history.find_previous();
        }
        let content = content::Settings {
            max_bytes: config.content.max_bytes,
            serves: config.content.serve,
            keeps_for_others: config.references.keep_for_trusted,
            is_first_home: self.origin.is_first,
            had_theft: self.key.epoch() > homing_types::Generation::ROOT,
        };
        let (down_sender, down) = watch::channel(false);
        let tool_calls = homing_mcp_client::Calls::new(&dialer, tunnels.gateway());
        let shared = Shared {
            public_key: self.key.public(),
            started: clock.now().wall,
            streams: dialer.streams.clone(),
            calls: dialer.streams.calls.clone(),
            drain: homing_streams::drain::Drain::new(config.drain_grace, &dialer, events.clone()),
            store_counts: store.counts(),
            databases: DatabaseWatch::new(preflight::databases(&home, &config), health.clone()),
            message_state: Arc::new(MessageState::new(agent.clone())),
            attester,
            anchored: anchoring::spawn(&config, &home, &audit, &dialer),
            content: Content::open(home.dir(), self.key.node_id(), content, dialer.clone()),
            cards: Cards {
                agent: agent.clone(),
                key: self.key.clone(),
                path: home.card(),
                declared: self.declared.card.map(Arc::new),
                exposures: exposures.clone(),
                changing: Arc::default(),
            },
            call_maps: homing_monitoring::call_map::Gatherer::start(&dialer),
            members: homing_fleet::member_cache::MemberCache::default(),
            catalogue: homing_mcp_client::Catalogue::new(&tool_calls),
            tool_clients: homing_mcp_client::RemoteClients::new(&tool_calls),
            tool_calls,
            planner: crate::planner::Planner::new(self.program),
            search_index: crate::search_index::SearchIndex::default(),
            pointers: Pointers::start(
                config.public.clone(),
                &agent,
                self.key.clone(),
                health.clone(),
            ),
            lan: Lan::start(&agent, self.key.clone(), config.listen.map(|it| it.ip())),
            first_join: OnceLock::new(),
            forwards: crate::forwards::Table::default(),
            changing: tokio::sync::Mutex::default(),
            dht_lookups: AtomicU64::default(),
            relay: self.relay,
            tun: self.tun,
            history,
            inherited: (!self.origin.is_first).then(Default::default),
            monitoring,
            home,
            config,
            listed_settings: self.listed_settings,
            clock,
            agent,
            dialer,
            transport,
            events,
            gossiped,
            registry_messages,
            health,
            registry,
            gateway,
            tunnels,
            console,
            dns,
            exposures,
            down,
        };
        let commit = shared.config.audit.enabled.then(|| audit.committer());
        let calls = shared.config.calls;
        let writing = shared.calls.start(shared.home.dir(), calls, commit, shared.health.clone());
        let mut driver = Driver::new(core, store, audit, &shared);
        let node = Node { shared: Opaque::new(shared) };
        start_services(&node);
        offer_services(&node, &mut driver);
        let serving = api.map(|socket| api::serve(node.clone(), socket));
        drop(fleets.offer.take().map(|command| driver.submit(command)));
        // The join precedes every input from the network, so the first record carries the membership.
        let join = fleets.join_command(&driver.agent.fleets(clock.now()));
        let reply = join.map(|command| driver.submit(command));
        let teardown = Teardown::of(&node, writing, lock.begin_run(), down_sender);
        task::spawn(supervise(driver, queue, wire, serving, teardown, ended_sender));
        let joined = async {
            let join = fleets.finish(reply, node.fleet_monitor()).await?;
            drop(node.shared.first_join.set(join));
            node.serve_metrics(node.shared.config.metrics_listen);
            self.admission.finish(node.fleet_monitor(), &self.interrupt).await
        };
        if let Err(error) = joined.await {
            let _ = node.stop().await;
            return Err(error.into());
        }
        Ok(node)
    }

    /// Binds the transport to the configured port, the previous run's port or any free one.
    async fn bind(&self) -> Result<(Transport, mpsc::Receiver<TransportEvent>), TransportError> {
        let config = |listen| TransportConfig {
            listen,
            relays: self.relays(),
            publish_addresses: self.config.publish_addresses,
            public: self.config.relay.enabled,
            identity: Some(self.key.clone()),
            congestion: self.config.congestion,
            proxy: self.proxy.clone(),
        };
        let passes = self.fleets.relay_passes(self.clock.now(), &self.key, &self.config);
        let plan = homing_transport::RelayPlan {
            fleet_passes: passes.unwrap_or_default(),
            fleet_relays: self.fleet_relays(),
            own: self.relay.as_ref().map(|role| role.own()),
            public: self.config.public.relays.clone(),
        };
        let bind = |listen| Transport::bind_with(config(listen), plan.clone());

        // A wildcard stands for both families, as far as the host has them.
        let wildcards = [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];
        let bind_port = async |first: SocketAddr| {
            if first.ip().is_unspecified() {
                let both = wildcards.map(|ip| SocketAddr::new(ip, first.port()));
                if let Ok(bound) = bind(both.to_vec()).await {
                    return Ok(bound);
                }
            }
            bind(vec![first]).await
        };

        if let Some(addr) = self.config.listen {
            return bind_port(addr).await;
        }
        if let Some(port) = self.contents.last_port
            && let Ok(bound) = bind_port(SocketAddr::new(wildcards[0], port)).await
        {
            return Ok(bound);
        }
        bind(Vec::new()).await
    }

    /// Returns the configured relays, or this node's own if it is a relay.
    fn relays(&self) -> Vec<homing_types::RelayRef> {
        match &self.relay {
            Some(role) if self.config.relays.is_empty() => vec![role.reference().clone()],
            _ => self.config.relays.clone(),
        }
    }

    /// Returns the relays that the core will choose for each fleet.
    fn fleet_relays(&self) -> Vec<Vec<homing_types::RelayRef>> {
        if self.relay.is_some() {
            return Vec::new();
        }
        let (rows, tokens) = (&self.contents.stored.fleets, &self.fleets.token_relays);
        homing_core::fleets::stored_relay_candidates(self.key.node_id(), rows, tokens)
    }

    async fn remember_port(&self, transport: &Transport) {
        let port = transport.udp_port();
        if let Some(port) = port.filter(|port| Some(*port) != self.contents.last_port)
            && let Err(error) = self.store.remember_port(port).await
        {
            tracing::warn!(%error, "the UDP port could not be saved");
        }
    }

    fn agent(&mut self, transport: &Transport) -> Agent {
        let settings = homing_core::io::Settings {
            name: self.config.name.clone(),
            instance: transport.instance(),
            main: transport.main(),
            relays: self.config.relays.clone(),
            token_relays: self.fleets.token_relays.clone(),
            own_relay: self.relay.as_ref().map(|role| role.reference().clone()),
            peers: self.config.peers.clone(),
            public: self.config.relay.enabled || self.config.registry.enabled,
            services: self.services(),
            software: format!(
                "homing {VERSION}{}",
                if self.config.registry.enabled { homing_core::io::REGISTRY_MARK } else { "" }
            ),
            record_lifetime: self.config.signed_lifetime(),
            takeover: self.takeover,
            dht: self.config.dht.settings(),
            is_dht_open: self.config.is_dht_open,
            gossip: self.config.gossip.enabled.then(GossipSettings::default),
            references: ReferenceSettings {
                keep_for_trusted: self.config.references.keep_for_trusted,
                lifetime: self.config.references.lifetime,
                stored_since: self.origin.since,
                ..ReferenceSettings::default()
            },
            port_prediction: self.config.port_prediction,
            multicast_dns: self.config.multicast_dns,
            public_relays: self.config.public.relays.clone(),
            is_sandboxed: self.config.gateway.mesh_only,
            may_have_moved: !self.origin.is_first,
        };

        let stored = std::mem::take(&mut self.contents.stored);
        let seed = identity_file::random_seed();
        Agent::new(settings, self.key.clone(), stored, seed, self.clock.now())
    }

    /// Opens the audit log, and records the roles that were enabled or disabled since the last run.
    /// A new log begins at once if its `link` is known without asking anyone.
    async fn open_audit_log(&self, opening: Opening, link: Option<Link>) -> Arc<AuditLog> {
        let (config, now, health) = (&self.config, self.clock.now().wall, self.health.clone());
        let audit =
            AuditLog::open(self.home.audit(), &config.audit, &self.key, now, opening, health);
        if let Some(link) = link {
            audit.link(now, link);
        }
        let roles = [("relay", config.relay.enabled), ("registry", config.registry.enabled)];
        let on = roles.into_iter().filter(|(_, on)| *on).map(|(role, _)| role).collect();
        audit.record_roles(now, &on).await;
        audit
    }

    /// Lists the configured services, including the registry's.
    fn services(&self) -> Vec<Service> {
        let mut services = self.config.services.clone();
        let registry = self.registry.as_ref().map(BoundRegistry::service);
        services.extend(registry.filter(|service| !self.config.services.contains(service)));
        services
    }
}
