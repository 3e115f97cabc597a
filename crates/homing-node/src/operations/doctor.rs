//! The daemon's checks for `doctor`.

use std::time::Duration;

use homing_api::agent::Severity;
use homing_api::network::{Check, Doctor, Outcome};
use homing_api::trust::exceptions;
use homing_api::{ApiError, HOMING, Schema, words};
use homing_control::events::summary_of;
use homing_control::problem::silence::Addresses;
use homing_core::io::DhtKey;
use homing_core::view::{DhtContactView, PeerView};
use homing_core::{Agent, Command};
use homing_discovery::dht::watch::direct_addresses;
use homing_home::health::{ITEMS, advice};
use homing_transport::paths;

use super::network::NO_RELAY_LINK;
use super::reason;
use super::standing::outliving_grants;
use crate::node::Node;

/// One fault can affect every peer, and `status` lists them all.
const PEERS_NAMED_MAX: usize = 3;
/// How long the DHT's contacts have to answer.
const DHT_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The DHT's contacts, after a lookup has put them to the test.
#[derive(Default)]
struct DhtProbe {
    responsive: usize,
    /// Those that have failed to answer, and those that have neither been asked nor are linked.
    others: Vec<DhtContactView>,
}

impl Node {
    /// Reports the result of every health check.
    #[must_use]
    pub fn doctor(&self) -> Doctor {
        self.health_checks(None, &DhtProbe::default())
    }

    fn health_checks(&self, peers: Option<&[PeerView]>, dht: &DhtProbe) -> Doctor {
        let visible = self.health();
        let checks =
            ITEMS.iter().map(|item| match visible.iter().find(|found| found.code == item.code) {
                None => Check::new(item.code, Outcome::Ok, "not detected"),
                Some(found) => Check::new(
                    item.code,
                    outcome(found.severity),
                    format!("{}: {}", found.title, found.text),
                )
                .hint(advice(item.code)),
            });
        Doctor {
            schema: Schema::new(),
            checks: checks.chain([self.reachability(peers, dht)]).collect(),
        }
    }

    /// Works like [`Node::doctor`], and adds the checks that have to ask the agent.
    pub(crate) async fn full_doctor(&self) -> Result<Doctor, ApiError> {
        self.check_key().await?;
        let found = exceptions::list(&self.trust_list().await?, self.node_id(), None);
        let dht = self.probe_dht().await?;
        let peers = self.views().await?;
        self.shared.content.find_full_keepers().await;
        let mut doctor = self.health_checks(Some(&peers), &dht);
        doctor.checks.extend(dht.check());
        doctor.checks.extend(silence_check(&self.query(Agent::silent_seeds).await?, &peers));
        let left = peers.iter().filter_map(|peer| self.left_path_check(peer));
        doctor.checks.extend(left.take(PEERS_NAMED_MAX));
        doctor.checks.push(self.lanes_check(&peers));
        for exception in found.into_iter().filter(|exception| exception.exceeds) {
            let check = Check::new("grant_beyond_policy", Outcome::Warn, exception.text);
            doctor.checks.push(check.hint(exception.remedy));
        }
        let now = self.now();
        doctor.checks.extend(self.query(move |agent| outliving_grants(agent, now)).await?);
        Ok(doctor)
    }

    /// Runs a lookup, because the routing table learns of a dead contact only minutes later.
    async fn probe_dht(&self) -> Result<DhtProbe, ApiError> {
        let began = self.now();
        let lookup =
            Command::DhtLookup { key: DhtKey::Target(self.node_id()), timeout: DHT_PROBE_TIMEOUT };
        // Whatever its result, the table shows who has answered.
        let _ = self.shared.agent.raw_command(lookup).await?;
        let now = self.now();
        let view = self.query(move |agent| agent.dht_view(now)).await?;
        let mut others = view.map_or_default(|view| view.contacts);
        let count = others.len();
        others.retain(|it| it.failures > 0 || !(it.linked || it.heard >= began.wall));
        Ok(DhtProbe { responsive: count - others.len(), others })
    }

    /// Fails whenever peers cannot reach this agent, whatever the health conditions say.
    fn reachability(&self, peers: Option<&[PeerView]>, dht: &DhtProbe) -> Check {
        let health = &self.shared.health;
        let facts = self.shared.transport.facts();
        let failed = |why: &str| Check::new("reachable", Outcome::Fail, format!("no: {why}"));
        if health.holds("key_replaced") || health.holds("key_retired") {
            failed("peers no longer accept this key")
        } else if health.holds("identity_in_use") {
            failed("peers connect to the newer instance of this identity")
        } else if let Some(why) = health.text_of("relay_unreachable") {
            let extent = if peers.is_some_and(has_linked_agent) { "only directly" } else { "no" };
            Check::new("reachable", Outcome::Fail, format!("{extent}: relay {why}"))
                .hint(format!("{HOMING} netcheck"))
        } else if facts.relays.is_empty() && facts.direct.is_empty() {
            failed("this machine has no network address").hint("connect it to a network")
        } else if peers.is_some_and(|peers| self.lacks_relay_link(peers)) {
            // Only a warning, because every new connection begins this way.
            Check::new("reachable", Outcome::Warn, format!("not yet: {NO_RELAY_LINK}"))
                .hint(format!("if that lasts, check the relay's log and: {HOMING} netcheck"))
        } else if let Some(own) = Addresses::new(facts.direct).filter(|_| facts.relays.is_empty()) {
            self.direct_reachability(&own, peers.is_some_and(|peers| dht.shows_silence(peers)))
        } else {
            Check::new("reachable", Outcome::Ok, "through a relay")
        }
    }

    /// Without a relay, only a peer can show that packets arrive. Even then a firewall may keep
    /// others out, because it lets in the answers to this agent's own packets.
    fn direct_reachability(&self, own: &Addresses, is_unanswered: bool) -> Check {
        let network = self.shared.transport.network();
        let (outcome, seen) = if is_unanswered {
            (Outcome::Warn, "untested: no peer answers")
        } else if [network.udp_v4, network.udp_v6].contains(&Some(true)) {
            (Outcome::Ok, "a peer is connected")
        } else {
            (Outcome::Warn, "untested: no peer is connected directly")
        };
        Check::new("reachable", outcome, format!("{seen}; this agent is at {}", own.list()))
            .hint(own.firewall_rule("this machine"))
    }

    /// Reports a direct path that has failed. Many peers never have one.
    fn left_path_check(&self, peer: &PeerView) -> Option<Check> {
        paths::fault(peer, &self.shared.transport)?;
        let reason = reason(&self.shared, peer, self.now(), false)?;
        Some(Check { hint: reason.hint, ..Check::new("direct_path", Outcome::Warn, reason.text) })
    }

    /// Describes the lanes. A failure is not a warning, because it is normal between two NATs.
    fn lanes_check(&self, peers: &[PeerView]) -> Check {
        let Some(open) = self.lanes_open(peers) else {
            return Check::new("lanes", Outcome::Ok, "off, because transport.tcp is false");
        };
        let failure = |peer: &PeerView| {
            let fault = paths::lanes(peer, &self.shared.transport)?.fault_text?;
            Some(format!("{}: {fault}", summary_of(peer).label()))
        };
        let failures: Vec<_> = peers.iter().filter_map(failure).take(PEERS_NAMED_MAX).collect();
        let open = format!("{} open", words::count(open, "TCP lane"));
        if failures.is_empty() {
            return Check::new("lanes", Outcome::Ok, open);
        }
        Check::new("lanes", Outcome::Ok, format!("{open}; {}", failures.join("; "))).hint(
            "streams work without lanes; for more speed, allow TCP to either agent's `listen` port",
        )
    }
}

impl DhtProbe {
    /// Returns whether no contact answers, and any link that remains leads to one of them.
    fn shows_silence(&self, peers: &[PeerView]) -> bool {
        let is_silent = |peer: &PeerView| {
            peer.links.is_empty() || self.others.iter().any(|it| it.contact.id == peer.node_id)
        };
        self.responsive == 0 && !self.others.is_empty() && peers.iter().all(is_silent)
    }

    /// Judges the DHT, unless there is no contact, which `dht_alone` and `peers` report.
    fn check(&self) -> Option<Check> {
        let count = self.responsive + self.others.len();
        let contacts = words::count(count, "contact");
        if self.responsive > 0 {
            let detail = format!("{} of {contacts} answered", self.responsive);
            return Some(Check::new("dht", Outcome::Ok, detail));
        }
        let silent = Addresses::new(direct_addresses(&self.others));
        let at = silent.map_or_default(|it| format!(", at {}", it.list()));
        let check = Check::new("dht", Outcome::Warn, format!("0 of {contacts} answered{at}"));
        (count > 0).then(|| check.hint(advice("dht_alone")))
    }
}

fn has_linked_agent(peers: &[PeerView]) -> bool {
    peers.iter().any(|peer| peer.relay.is_none() && !peer.links.is_empty())
}

/// Names the addresses that an agent without any peer dials in vain.
fn silence_check(seeds: &[String], peers: &[PeerView]) -> Option<Check> {
    if has_linked_agent(peers) {
        return None;
    }
    let dialled = peers.iter().filter(|peer| peer.undelivered || peer.trust.is_mutual);
    let others = dialled.flat_map(|peer| &peer.dialled_at);
    let silent = Addresses::new(seeds.iter().chain(others))?;
    Some(Check::new("peers", Outcome::Warn, silent.silence()).hint(silent.hint(None)))
}

fn outcome(severity: Severity) -> Outcome {
    match severity {
        // `doctor` shows informational items as warnings.
        Severity::Info | Severity::Warning => Outcome::Warn,
        Severity::Error => Outcome::Fail,
    }
}
