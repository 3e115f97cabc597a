//! Finds the agents that this one may call, and which of their services speak MCP.
//!
//! A stream to an exposed command runs it, so no service is ever probed. Its record says what it
//! speaks, or else its host's report does (`spec/24-reports.md`).

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use homing_api::tools::ToolHost;
use homing_api::{ApiError, Code};
use homing_control::agent::AgentHandle;
use homing_core::Agent;
use homing_core::io::{FleetView, PeerRef, RosterEntry, TrustState};
use homing_core::view::PeerView;
use homing_fleet::roster;
use homing_streams::dialer::Dialer;
use homing_streams::reports;
use homing_types::fleet::{FleetError, FleetId};
use homing_types::limits::SERVICES_MAX;
use homing_types::statement::SignedStatement;
use homing_types::{Address, NodeId, Now, Record, Service, ServiceProtocol};

use crate::cache::{Cache, Demand, Version};
use crate::limits::{
    CACHE_AGE_MAX, DOUBT_FRESH, OLD_ROSTER_WAIT, RECENT_ROSTER_WAIT, REPORTED_MAX, ROSTER_RECENT,
};
use crate::names;

/// The path of a host's report on its protocols, which the name of a service follows.
pub const PROTOCOLS_PATH: &str = "/.well-known/homing/protocols/";

/// A host's services, each with whether it speaks MCP.
pub(crate) type Services = BTreeMap<Service, bool>;
/// A fleet's members, and whether other nodes have listed them all.
type Roster = (Vec<RosterEntry>, bool);

/// An agent, with the services that this one may use.
pub(crate) struct Host {
    pub(crate) about: ToolHost,
    pub(crate) services: Services,
    /// Whether its record may lack services, because it is full or unknown.
    pub(crate) has_more: bool,
    pub(crate) is_offline: bool,
    pub(crate) is_own: bool,
    /// The services whose program it has reported as down.
    pub(crate) down: Vec<Service>,
    /// Changes with its record, and with the rules that this agent has there.
    pub(crate) version: Version,
}

pub(crate) struct Hosts {
    dialer: Dialer,
    rosters: Cache<FleetId, Roster>,
    reports: Cache<(NodeId, Service), Option<Services>>,
}

impl Hosts {
    pub(crate) fn new(dialer: &Dialer) -> Self {
        let wait = |age| if age < ROSTER_RECENT { RECENT_ROSTER_WAIT } else { OLD_ROSTER_WAIT };
        Self {
            dialer: dialer.clone(),
            rosters: Cache::new(&dialer.agent, Duration::ZERO, CACHE_AGE_MAX, wait),
            reports: Cache::new(&dialer.agent, DOUBT_FRESH, CACHE_AGE_MAX, |_| RECENT_ROSTER_WAIT),
        }
    }

    /// Lists the members of each fleet and then the other agents, and whether that is all.
    pub(crate) async fn all(&self, demand: Demand) -> Result<(Vec<Host>, bool), ApiError> {
        let now = self.dialer.agent.now();
        let mut fleets = self.dialer.agent.query(move |agent| agent.fleets(now)).await?;
        let is_joining = fleets.iter().any(is_joining);
        fleets.retain(|fleet| matches!(fleet.validity, Some(Ok(()))));
        let rosters = join_all(fleets.iter().map(|it| self.roster(it.ledger.id(), demand))).await;

        let describe = move |agent: &Agent| {
            let mut hosts = Vec::new();
            let mut is_complete = !is_joining;
            for (fleet, roster) in fleets.iter().zip(&rosters) {
                let Some((entries, is_whole)) = roster.as_deref() else {
                    is_complete = false;
                    continue;
                };
                let is_known = roster::knows_presence(agent, fleet, *is_whole);
                is_complete &= is_known;
                hosts.extend(
                    entries.iter().filter_map(|it| member(agent, now, fleet, it, is_known)),
                );
            }

            // A member may also be a trusted peer, and is listed only once.
            let listed: Vec<_> = hosts.iter().map(|host| host.about.node_id).collect();
            let mut others = agent.peers(now);
            others.retain(|view| view.trust.relation.is_trusted());
            others.push(view_of(agent, now, agent.node_id()));
            others.retain(|view| !listed.contains(&view.node_id));
            hosts.extend(others.iter().map(|view| peer(agent, now, view)));
            (hosts, is_complete)
        };
        self.dialer.agent.query(describe).await
    }

    /// Names the fleets that have removed this agent, or revoked its invitation.
    pub(crate) async fn lost_fleets(&self) -> Result<Vec<String>, ApiError> {
        let now = self.dialer.agent.now();
        let mut fleets = self.dialer.agent.query(move |agent| agent.fleets(now)).await?;
        fleets.retain(|fleet| matches!(fleet.validity, Some(Err(_))) && !is_joining(fleet));
        Ok(fleets.iter().map(|fleet| fleet.ledger.name().to_string()).collect())
    }

    async fn roster(&self, fleet: FleetId, demand: Demand) -> Option<Arc<Roster>> {
        let agent = self.dialer.agent.clone();
        let load = move |_| async move { roster::all(&agent, fleet).await.map(Arc::new) }.boxed();
        self.rosters.read(fleet, Version::default(), demand, load).await?.ok()
    }

    /// Asks a host for its services, among them `wanted` even if that is unlisted.
    pub(crate) async fn ask(
        &self,
        host: &Host,
        wanted: &Service,
        demand: Demand,
    ) -> Option<Services> {
        let id = host.about.node_id;
        let load = |_| {
            let dialer = self.dialer.clone();
            let wanted = wanted.clone();
            async move { report(&dialer, id, &wanted).await.map(Arc::new) }.boxed()
        };
        let read = self.reports.read((id, wanted.clone()), host.version, demand, load).await;
        Arc::unwrap_or_clone(read?.ok()?)
    }
}

/// Returns whether this agent cannot ask a fleet until its membership is confirmed or renewed.
fn is_joining(fleet: &FleetView) -> bool {
    matches!(
        fleet.validity,
        Some(Err(FleetError::Uncounted
            | FleetError::Reassigned { .. }
            | FleetError::Expired { .. }))
    )
}

/// Describes a peer, or this agent as a peer would see it.
fn view_of(agent: &Agent, now: Now, id: NodeId) -> PeerView {
    let mut view = agent.peer(now, id);
    if id == agent.node_id() {
        view.record = agent.own_record().cloned();
    }
    view
}

fn member(
    agent: &Agent,
    now: Now,
    fleet: &FleetView,
    entry: &RosterEntry,
    knows_presence: bool,
) -> Option<Host> {
    let own = fleet.membership.as_ref()?;
    let membership = &entry.membership;
    let id = membership.node_id();
    let view = view_of(agent, now, id);

    let is_own = id == own.node_id();
    let is_trusted = is_own || view.trust.relation.is_trusted();
    let is_undecided =
        matches!(view.trust.state, TrustState::None | TrustState::Requested | TrustState::Pending);
    let is_excluded = !is_trusted && !is_undecided;
    // The roster may be older than the ledger, which has the removals.
    if is_excluded || fleet.ledger.check(now.wall, membership).is_err() {
        return None;
    }

    let name = member_name(entry);
    let is_offline = !is_own && knows_presence && !entry.presence.online && view.links.is_empty();
    // It has been replaced, or nobody would know which server is missing.
    if is_offline && name.is_none() {
        return None;
    }

    let mut about = ToolHost::new(id, name.unwrap_or_else(|| Address::of(&id).to_string()));
    about.fleet = Some(fleet.ledger.name().clone());
    about.tags = membership.tags.iter().map(ToString::to_string).collect();
    let record = entry.record.iter().chain(&view.record).max_by(|a, b| a.precedence(b));
    let policy = fleet.ledger.policy().map(|(version, _)| version);
    let mut host = Host::new(agent, about, &view, record, (policy, &own.tags, &membership.tags));

    host.services.retain(|service, _| {
        if is_trusted {
            return agent.access(now, id).outgoing(service).is_permitted();
        }
        // An ordinary member keeps only some of the memberships that a roster lists.
        fleet.ledger.decide(own.party(), membership.party(), service).allowed
    });

    Some(Host { is_offline, down: entry.presence.down.clone().unwrap_or_default(), ..host })
}

fn peer(agent: &Agent, now: Now, view: &PeerView) -> Host {
    let id = view.node_id;
    // Anyone can claim a name, so it is used only if it leads here.
    let name = view.alias.iter().chain(&view.name).find(|name| {
        agent.resolve_locally(now, &PeerRef::Name((*name).clone())).is_ok_and(|holder| holder == id)
    });
    let name = name.map_or_else(|| Address::of(&id).to_string(), ToString::to_string);
    let mut host = Host::new(agent, ToolHost::new(id, name), view, view.record.as_ref(), ());
    host.services.retain(|service, _| agent.access(now, id).outgoing(service).is_permitted());
    host
}

impl Host {
    /// Returns whether a service can be expected to answer.
    pub(crate) fn runs(&self, service: &Service) -> bool {
        !self.is_offline && !self.down.contains(service)
    }

    fn new(
        agent: &Agent,
        mut about: ToolHost,
        view: &PeerView,
        record: Option<&Record>,
        rules: impl Hash,
    ) -> Self {
        let is_own = view.node_id == agent.node_id();
        about.connected = is_own || !view.links.is_empty();
        let grant = view.trust.theirs.as_ref().map(SignedStatement::bytes);
        Self {
            about,
            services: record.map_or_default(recorded),
            has_more: record.is_none_or(|record| record.services.len() >= SERVICES_MAX),
            is_offline: false,
            is_own,
            down: Vec::new(),
            version: Version {
                source: digest(record.map(Record::bytes)),
                rules: digest((grant, rules)),
            },
        }
    }
}

fn digest(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns the name under which an agent's servers are listed.
pub(crate) async fn name_of(agent: &AgentHandle, id: NodeId) -> String {
    let now = agent.now();
    let name = agent.query(move |agent| {
        let name = agent.memberships(now, id).iter().find_map(member_name);
        name.unwrap_or_else(|| peer(agent, now, &view_of(agent, now, id)).about.peer)
    });
    name.await.unwrap_or_else(|_| Address::of(&id).to_string())
}

fn member_name(entry: &RosterEntry) -> Option<String> {
    let name = entry.membership.name.as_ref().filter(|_| entry.holds_name)?;
    Some(format!("{name}.{}", entry.membership.fleet_name()))
}

fn is_mcp(service: &Service, stated: Option<&str>) -> bool {
    stated.map_or(service.as_str() == names::SERVICE, |it| it == ServiceProtocol::Mcp.as_str())
}

pub(crate) fn recorded(record: &Record) -> Services {
    let stated = record.protocols();
    let speaks = |service| is_mcp(service, stated.get(service).map(|it| it.as_str()));
    record.services.iter().map(|service| (service.clone(), speaks(service))).collect()
}

/// Asks a host for the services that this agent may use. Returns `None` if it refuses.
pub(crate) async fn report(
    dialer: &Dialer,
    host: NodeId,
    wanted: &Service,
) -> Result<Option<Services>, ApiError> {
    let stream = dialer.open_card(host).await?;
    let path = format!("{PROTOCOLS_PATH}{wanted}");
    let reply = reports::fetch::<BTreeMap<Service, Option<String>>>(stream, &path).await?;
    let Some(all) = reply else { return Ok(None) };
    let services = all.iter().map(|(name, stated)| (name.clone(), is_mcp(name, stated.as_deref())));
    Ok(Some(services.take(REPORTED_MAX).collect()))
}

pub(crate) fn not_mcp(server: &str) -> ApiError {
    ApiError::new(Code::NoSuchService, format!("{server} is not known to be an MCP server"))
        .why("its host does not say so, and trying it could start another program")
        .hint(
            "on its host, expose it with --protocol mcp; or pass --assume-mcp to mcp tools or call",
        )
}
