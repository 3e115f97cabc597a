//! The map of who calls whom: this agent's summary, who may read it, and those of the others.
//!
//! See `spec/24-reports.md`.

mod gather;
pub mod limits;
mod merge;
mod summary;

use std::sync::Arc;
use std::time::Duration;

use homing_api::Stamp;
use homing_api::calls::{Call, Direction};
use homing_call_log::Observer;
use homing_core::Agent;
use homing_core::access::{Basis, Relation, Verdict};
use homing_fleet::key_proof;
use homing_os::boxed;
use homing_os::clock::Clock;
use homing_streams::dialer::Dialer;
use homing_types::fleet::FleetId;
use homing_types::{NodeId, Now, Service};
use parking_lot::Mutex;

use summary::{Counts, Row, ShareEnd, Summary};

pub use gather::Gatherer;
pub use gather::Member;
pub use gather::Plan;

/// The request path, followed by the window in seconds and perhaps by `/` and a key proof.
const PATH: &str = "/.well-known/homing/calls/";

/// Returns the permission to read a summary. No version lets a policy's wildcard cover this name.
pub fn permission() -> Service {
    "console-calls".parse().expect("a valid service name")
}

/// Returns the window and the key proof of a request for the summary, or `None` for another path.
pub fn requested(path: &str) -> Option<(Duration, String)> {
    let rest = path.strip_prefix(PATH)?;
    let (seconds, proof) = rest.split_once('/').unwrap_or((rest, ""));
    Some((Duration::from_secs(seconds.parse().ok()?).min(limits::WINDOW_MAX), proof.to_owned()))
}

/// Keeps the summary up to date.
struct Counter {
    clock: Clock,
    summary: Mutex<Summary>,
}

impl Observer for Counter {
    fn on_calls(&self, calls: &[Call]) {
        let (now, mut summary) = (self.clock.mono(), self.summary.lock());
        calls.iter().for_each(|call| summary.add(now, call));
    }
}

/// This agent's summary.
#[derive(Clone)]
pub struct OwnSummary {
    dialer: Dialer,
    counter: Arc<Counter>,
}

impl OwnSummary {
    pub(crate) fn start(dialer: &Dialer) -> Self {
        let counter = Arc::new(Counter { clock: dialer.agent.clock, summary: Mutex::default() });
        dialer.streams.calls.observe(counter.clone());
        Self { dialer: dialer.clone(), counter }
    }

    fn rows(&self, window: Duration) -> Vec<Row> {
        let now = self.dialer.agent.now();
        let mut open = self.dialer.streams.open_calls();
        open.retain(|call| call.at.0.after(limits::OPEN_AGE_MIN) <= now.wall);
        let mut rows = self.counter.summary.lock().rows(self.counter.clock.mono(), window, &open);
        // The map shows calls between agents.
        rows.retain(|row| row.peer != self.dialer.agent.node_id);
        rows
    }

    /// Returns the rows that `reader` may see, or `None` if it may not read the summary.
    #[boxed]
    pub async fn rows_for(
        &self,
        reader: NodeId,
        window: Duration,
        proof: String,
    ) -> Option<Vec<Row>> {
        // A rule about a user's service of the same name is not meant for the summary.
        let is_name_free = !self.dialer.streams.services().contains(&permission());
        let (handle, now) = (&self.dialer.agent, self.dialer.agent.now());
        let view = handle.query(move |agent| view_of(agent, now, reader, &proof, is_name_free));
        let view = view.await.ok()??;
        let mut rows = self.rows(window);
        let View::Fleets(fleets) = view else { return Some(rows) };
        let within = handle.query(move |agent| {
            rows.retain(|row| {
                !is_outside(agent, now, row.peer, &fleets) || is_borrowers(agent, now, reader, row)
            });
            [shares(agent, now, reader), rows].concat()
        });
        within.await.ok()
    }
}

/// How much of the summary a reader gets.
enum View {
    All,
    Fleets(Vec<FleetId>),
}

fn view_of(agent: &Agent, now: Now, reader: NodeId, proof: &str, is_free: bool) -> Option<View> {
    let (access, permission) = (agent.access(now, reader), permission());
    let decision = access.incoming(&permission);
    let is_named = is_free
        && decision.verdict == Verdict::Allow
        && decision.permit.is_open()
        && access.may_use_console(&permission);
    let ours = fleets_of(agent, now, agent.node_id());
    let mut shared = fleets_of(agent, now, reader);
    shared.retain(|fleet| ours.contains(fleet));
    match decision.basis {
        Basis::Grant(_) if is_named => return Some(View::All),
        Basis::Policy { .. } if is_named => {}
        // The key could sign a rule, which counts only where the policy decides.
        Basis::Policy { .. } => shared.retain(|fleet| {
            let ledger = agent.fleet_ledger(*fleet);
            ledger.is_some_and(|ledger| key_proof::verify(now.wall, ledger, reader, proof))
        }),
        Basis::Grant(_) | Basis::NoTrust | Basis::Own => return None,
    }
    (!shared.is_empty()).then_some(View::Fleets(shared))
}

/// Returns whether `reader` learns to whom a service is lent. A member of several fleets tells only
/// of what `reader` may use itself, because the rest may belong to another owner.
fn is_loan_shown(agent: &Agent, now: Now, reader: NodeId, service: &Service) -> bool {
    fleets_of(agent, now, agent.node_id()).len() == 1
        || agent.access(now, reader).incoming(service).is_permitted()
}

/// Returns whether a row has the calls of a borrower that `reader` is told of.
fn is_borrowers(agent: &Agent, now: Now, reader: NodeId, row: &Row) -> bool {
    row.direction == Direction::In
        && agent.access(now, row.peer).lent().is_some()
        && is_loan_shown(agent, now, reader, &row.service)
}

/// Lists what this agent lends.
fn shares(agent: &Agent, now: Now, reader: NodeId) -> Vec<Row> {
    let mut rows = Vec::new();
    for peer in agent.peers(now).iter().map(|it| it.node_id) {
        let access = agent.access(now, peer);
        let Some(grant) = access.lent() else { continue };
        for service in grant.services.iter().flatten() {
            if access.incoming(service).is_permitted() && is_loan_shown(agent, now, reader, service)
            {
                rows.push(Row {
                    peer,
                    direction: Direction::In,
                    service: service.clone(),
                    counts: Counts::default(),
                    rule: None,
                    tools: Vec::new(),
                    share: Some(ShareEnd { expires: grant.end_of(service).map(Stamp) }),
                });
            }
        }
    }
    rows
}

fn fleets_of(agent: &Agent, now: Now, peer: NodeId) -> Vec<FleetId> {
    agent.memberships(now, peer).iter().map(|entry| entry.membership.fleet()).collect()
}

/// Returns whether a peer is known only from elsewhere. A former member is not.
fn is_outside(agent: &Agent, now: Now, peer: NodeId, fleets: &[FleetId]) -> bool {
    let theirs = fleets_of(agent, now, peer);
    let is_known = !theirs.is_empty() || agent.access(now, peer).relation() == Relation::Pairwise;
    is_known && !theirs.iter().any(|fleet| fleets.contains(fleet))
}
