//! `status`, `ping`, `resolve`, `peers`, aliases.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use data_encoding::HEXLOWER;
use homing_api::agent::Done;
use homing_api::cards::CardFacts;
use homing_api::documents::{PeerStatus, Resolution, StandIn, Status};
use homing_api::peers::{
    AddPeerRequest, AliasEntry, AliasKind, AliasRequest, Aliases, LayerTime, Path, PathKind,
    PeerSummary, PingRequest, Pong, ResolveRequest,
};
use homing_api::{ApiError, Code, Schema, Stamp};
use homing_control::agent::{expect_answer, peer_ref};
use homing_control::events::{summary, summary_of};
use homing_core::io::{Layer, Resolution as Resolved};
use homing_core::view::{DhtView, PeerView};
use homing_core::{Answer, Command};
use homing_home::config::peer_hint;
use homing_streams::call_limit::CallLimit;
use homing_transport::paths;
use homing_types::{Address, InstanceId, Name, NodeId, Service};

use super::{explained, millis, reason, status_of};
use crate::node::Node;

/// The maximum timeout of a request.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

impl Node {
    /// Returns the peers of this agent, or one of them, or the members that have a tag.
    pub async fn status(&self, peer: Option<&str>) -> Result<Status, ApiError> {
        // These update what is reported below, so they come first.
        self.fleet_monitor().refresh().await?;
        self.shared.content.find_full_keepers().await;

        let views = match peer {
            Some(peer) => self.views_of(peer).await?,
            None => self.views().await?,
        };
        let idle = self.idle(&views).await?;
        let (now, shared) = (self.now(), &self.shared);
        let (in_table, record) = self
            .query(move |agent| {
                (agent.dht_view(now).map_or_default(ids), agent.own_record().cloned())
            })
            .await?;

        let status = |view: &PeerView| PeerStatus {
            dht: in_table.contains(&view.node_id),
            ..status_of(shared, view, now, idle.contains(&view.node_id))
        };
        Ok(Status {
            schema: Schema::new(),
            agent: self.as_published(record.as_ref()),
            online: shared.transport.facts().online,
            peers: views.iter().map(status).collect(),
            health: self.check_key().await.map(|()| self.health())?,
            tun: shared.tun.as_ref().map(|tun| tun.facts()),
            stand_ins: self.stand_ins().await?,
            public_name: shared.config.public_address.as_ref().and_then(|it| it.name()),
        })
    }

    async fn stand_ins(&self) -> Result<Vec<StandIn>, ApiError> {
        let now = self.now();
        self.query(move |agent| {
            let mut all = Vec::new();
            for fleet in agent.fleets(now) {
                let in_tokens = BTreeMap::from_iter(agent.token_stand_ins(fleet.ledger.id()));
                let for_relay = BTreeMap::from_iter(fleet.stand_ins);
                let mut names = for_relay.clone();
                for &node in in_tokens.keys() {
                    names.entry(node).or_insert_with(|| agent.peer(now, node).name);
                }
                all.extend(names.into_iter().map(|(node_id, name)| StandIn {
                    fleet: fleet.ledger.name().to_string(),
                    member: PeerSummary { name, address: Address::of(&node_id), node_id },
                    for_relay: for_relay.contains_key(&node_id),
                    direct: in_tokens.get(&node_id).copied(),
                }));
            }
            all.sort_by_cached_key(|it| (it.fleet.clone(), it.member.label()));
            all
        })
        .await
    }

    /// Measures one round trip to a trusted peer.
    ///
    /// # Errors
    /// `peer_not_trusted`, `trust_expired`, `peer_offline`, `no_route`, `not_found`, `timeout`.
    pub async fn ping(&self, request: PingRequest) -> Result<Pong, ApiError> {
        self.ping_within(request, false).await
    }

    /// Works like [`Node::ping`]. If the timeout is `extensible`, a busy peer gets more time.
    pub(crate) async fn ping_within(
        &self,
        request: PingRequest,
        extensible: bool,
    ) -> Result<Pong, ApiError> {
        let limit = CallLimit { timeout: within(request.timeout_ms)?, extensible };
        let name = &self.one_agent(&request.peer, Service::PING, &[], limit.timeout).await?;
        let dialer = &self.shared.dialer;
        let ping = Service::PING.parse().expect("a service name");
        let answer = match dialer.ping(name, limit).await {
            Ok(answer) => answer,
            Err(error) => return Err(dialer.with_evidence_reason(name, &ping, error).await),
        };
        expect_answer!(Answer::Pinged { peer, rtt, link } = answer);
        let now = self.now();
        let view = self.query(move |agent| agent.peer(now, peer)).await?;
        // When both sides have dialled, the link of the answer may have been closed as a duplicate.
        let mut links = [link].into_iter().chain(view.links.iter().map(|other| other.link));
        let path = links.find_map(|link| self.shared.transport.path(link));
        let path = path.map_or(Path::new(PathKind::Connecting, None), |path| paths::of_view(&path));
        let path = explained(path, reason(&self.shared, &view, now, false));
        Ok(Pong { schema: Schema::new(), peer: summary_of(&view), rtt_ms: millis(rtt), path })
    }

    /// Looks up an agent's current, verified record.
    pub async fn resolve(&self, request: ResolveRequest) -> Result<Resolution, ApiError> {
        let timeout = within(request.timeout_ms)?;
        // Every policy allows the card service.
        let what = self.one_agent(&request.what, Service::CARD, &[], timeout).await?;
        let command = Command::Resolve { peer: peer_ref(&what)?, timeout };
        let answer = match self.command(&request.what, command).await {
            Err(error) if error.code == Code::PeerOffline => {
                return self.absent_member(&what).await?.ok_or(error);
            }
            answer => answer?,
        };
        expect_answer!(Answer::Resolved(resolved) = answer);
        self.resolution(&resolved).await
    }

    /// Describes a member whose record has expired by its last membership, which it has signed too.
    async fn absent_member(&self, what: &str) -> Result<Option<Resolution>, ApiError> {
        let (now, reference) = (self.now(), peer_ref(what)?);
        self.query(move |agent| {
            let id = agent.resolve_locally(now, &reference).ok()?;
            let membership = agent.fleet_state().place_of(now, id)?;

            Some(Resolution {
                schema: Schema::new(),
                peer: summary(agent, id, now),
                public_key: membership.member,
                instance: InstanceId([0; 32]),
                sequence: 0,
                issued: Stamp(membership.from),
                expires: Stamp(membership.until),
                relays: Vec::new(),
                direct: Vec::new(),
                services: Vec::new(),
                layer: "fleet".to_owned(),
                answered_by: None,
                age_ms: now.wall.0.saturating_sub(membership.from.0),
                spent: Vec::new(),
                card: None,
                replicas: None,
                attestation: None,
                certificate: None,
            })
        })
        .await
    }

    async fn resolution(&self, resolved: &Resolved) -> Result<Resolution, ApiError> {
        let record = &resolved.record;
        let mut peer = self.summary(record.node_id()).await?;
        peer.name = peer.name.or_else(|| record.name.clone());
        let answered_by = self.maybe_summary(resolved.from).await?;

        let spent = resolved.spent.iter().map(|(layer, elapsed)| LayerTime {
            layer: layer_name(*layer).to_owned(),
            elapsed_ms: millis(*elapsed),
        });

        Ok(Resolution {
            schema: Schema::new(),
            peer,
            public_key: record.public_key,
            instance: record.instance,
            sequence: record.sequence.0,
            issued: Stamp(record.issued),
            expires: Stamp(record.expires),
            relays: record.relays.clone(),
            direct: record.direct.clone(),
            services: record.services.clone(),
            layer: layer_name(resolved.layer).to_owned(),
            answered_by,
            age_ms: u64::try_from(resolved.age.as_millis()).unwrap_or(u64::MAX),
            spent: spent.collect(),
            card: record.card.as_ref().map(|card| CardFacts {
                url: card.url.clone(),
                sha256: HEXLOWER.encode(&card.sha256),
            }),
            replicas: resolved.replicas,
            attestation: record.attestation.map(|digest| HEXLOWER.encode(&digest)),
            certificate: record.certificate().map(Into::into),
        })
    }

    /// Adds a peer to join through.
    ///
    /// # Errors
    /// `usage` if the text is neither a ticket nor an address.
    pub async fn add_peer(&self, request: AddPeerRequest) -> Result<Done, ApiError> {
        let mut hint = peer_hint(request.peer.trim());
        // Unlike a start, this has a caller who can correct a misspelt name.
        if let Ok(homing_core::io::PeerHint::Named { host, .. }) = &hint {
            let found = homing_http::dial::look_up(host).await;
            hint = found.map_err(|error| error.to_string()).and(hint);
        }
        let hint = hint.map_err(|why| {
            ApiError::new(Code::Usage, "the peer is neither a ticket nor an address")
                .why(why)
                .hint("use a ticket or ADDRESS@HOST:PORT; on the peer, `homing info --ticket` prints a ticket")
        })?;
        self.done("the peer", Command::AddPeer(hint)).await
    }

    /// Lists aliases, pins and the names of trusted peers.
    ///
    /// # Errors
    /// Fails only if the node has stopped.
    pub async fn aliases(&self) -> Result<Aliases, ApiError> {
        let now = self.now();
        let names = self
            .query(move |agent| {
                let (mut names, mut taken) = (Vec::new(), BTreeSet::new());
                let mut note = |name: Name, peer: NodeId, kind| {
                    if taken.insert(name.clone()) {
                        names.push(AliasEntry { name, peer: summary(agent, peer, now), kind });
                    }
                };
                agent.aliases().into_iter().for_each(|(n, p)| note(n, p, AliasKind::Alias));
                for view in agent.peers(now) {
                    if let Some(name) = view.name.filter(|_| view.trust.relation.is_trusted()) {
                        note(name, view.node_id, AliasKind::Claim);
                    }
                }
                agent.pins().into_iter().for_each(|(n, p)| note(n, p, AliasKind::Pin));
                names
            })
            .await?;
        Ok(Aliases { schema: Schema::new(), names })
    }

    /// Sets or removes a local name for a peer.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`.
    pub async fn set_alias(&self, request: AliasRequest) -> Result<Done, ApiError> {
        let AliasRequest { name, peer } = request;
        let what = peer.clone().unwrap_or_else(|| name.to_string());
        let peer = peer.as_deref().map(peer_ref).transpose()?;
        self.done(&what, Command::Alias { name, peer }).await
    }

    pub(super) async fn done(&self, what: &str, command: Command) -> Result<Done, ApiError> {
        expect_answer!(Answer::Done { changed } = self.command(what, command).await?);
        Ok(Done::new(changed))
    }

    pub(super) fn myself(&self) -> homing_api::peers::PeerSummary {
        let node_id = self.node_id();
        let name = self.shared.config.name.clone();
        homing_api::peers::PeerSummary { name, address: Address::of(&node_id), node_id }
    }

    /// Describes this agent as peers see it: without a name of its own, it has that of its membership.
    pub(super) fn as_published(
        &self,
        record: Option<&homing_types::Record>,
    ) -> homing_api::peers::PeerSummary {
        let mut me = self.myself();
        me.name = me.name.or_else(|| record?.name.clone());
        me
    }
}

pub(super) fn within(timeout_ms: u64) -> Result<Duration, ApiError> {
    match Duration::from_millis(timeout_ms) {
        Duration::ZERO => Err(ApiError::new(Code::Usage, "the timeout must be greater than zero")),
        timeout if timeout > TIMEOUT_MAX => Err(ApiError::new(
            Code::Usage,
            format!("the timeout must be at most {} ms", TIMEOUT_MAX.as_millis()),
        )
        .hint("use a shorter --timeout, and repeat the request if necessary")),
        timeout => Ok(timeout),
    }
}

/// Collects the node IDs in the routing table.
fn ids(view: DhtView) -> BTreeSet<NodeId> {
    view.contacts.iter().map(|entry| entry.contact.id).collect()
}

pub(super) fn layer_name(layer: Layer) -> &'static str {
    match layer {
        Layer::Local => "local",
        Layer::Neighbours => "neighbours",
        Layer::Gossip => "gossip",
        Layer::Dht => "dht",
    }
}
