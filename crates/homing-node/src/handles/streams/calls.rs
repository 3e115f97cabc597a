//! Starts the records of a stream's calls, with who is on the other side and what they may do.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use homing_api::calls::{Call, CallKind, CallOutcome, CallRoute, Direction};
use homing_api::{ApiError, Code, Stamp};
use homing_base::permit::Permit;
use homing_base::{Mono, NodeId, Now, Service, Wall};
use homing_core::Agent;
use iroh::endpoint::{Connection, WeakConnectionHandle};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::rates::Rates;
use super::{Entry, Stream, Streams};
use crate::handles::memberships::shared_memberships;
use crate::primitives::clock::Clock;
use crate::primitives::task;
use crate::resources::calls::CallLog;
use crate::resources::events::summary;

/// How long a stream's route is taken to be the same.
const ROUTE_AGE_MAX: Duration = Duration::from_secs(1);

/// What the core says about the other side of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Party {
    pub(crate) peer: NodeId,
    pub(super) name: Option<String>,
    pub(super) tags: Vec<String>,
    pub(crate) permit: Arc<Permit>,
}

impl Party {
    pub(crate) fn read(
        agent: &Agent,
        now: Now,
        peer: NodeId,
        service: &Service,
        direction: Direction,
    ) -> Self {
        let access = agent.access(now, peer);
        let decision = match direction {
            Direction::In => access.incoming(service),
            Direction::Out => access.outgoing(service),
        };
        let memberships = shared_memberships(agent, now, peer);
        let member_name = memberships.iter().find_map(|membership| membership.name.clone());
        let name = summary(agent, peer, now).name.or(member_name).map(|name| name.to_string());
        let tags = memberships.into_iter().flat_map(|membership| membership.tags).collect();
        Self { peer, name, tags, permit: Arc::new(decision.permit) }
    }

    /// Fills in the other side of a call, and the rule for the service as a whole.
    pub(crate) fn describe(&self, call: &mut Call) {
        call.peer = Some(self.peer);
        call.peer_name.clone_from(&self.name);
        call.peer_tags.clone_from(&self.tags);
        call.rule = Some(self.permit.for_stream().rule.clone());
    }
}

/// A [`Party`], and the number of changes to permits before it was read.
pub(crate) type DatedParty = (Party, u64);

/// The origin of one stream's records.
#[derive(Debug)]
pub(crate) struct CallSource {
    pub(super) peer: NodeId,
    pub(super) service: Service,
    pub(super) direction: Direction,
    pub(super) clock: Clock,
    pub(super) rates: Arc<Rates>,
    log: Arc<CallLog>,
    party: watch::Sender<Party>,
    connection: Option<WeakConnectionHandle>,
    route: Mutex<Option<(Mono, CallRoute)>>,
}

impl CallSource {
    /// Returns what the caller may do now.
    pub(crate) fn permit(&self) -> Arc<Permit> {
        self.party.borrow().permit.clone()
    }

    /// Resolves once the caller's permit has a filter or denies everything.
    pub(crate) fn restricted(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut party = self.party.subscribe();
        async move {
            if party.wait_for(|party| !party.permit.is_open()).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Starts the record of a call.
    pub(crate) fn begin(&self, kind: CallKind) -> RunningCall {
        let mut call = RunningCall::new(&self.log, self.clock, self.direction, kind, &self.service);
        self.party.borrow().describe(&mut call);
        call.route = self.route(call.began);
        call
    }

    pub(super) fn route(&self, now: Mono) -> Option<CallRoute> {
        let mut known = self.route.lock();
        if known.is_none_or(|(read, _)| now.since(read) > ROUTE_AGE_MAX)
            && let Some(connection) = self.connection.as_ref().and_then(|weak| weak.upgrade())
            && let Some(path) = connection.paths().iter().find(|path| path.is_selected())
        {
            *known = Some((now, if path.is_ip() { CallRoute::Direct } else { CallRoute::Relayed }));
        }
        known.map(|(_, route)| route)
    }

    fn refresh(&self, agent: &Agent, now: Now) {
        let current = Party::read(agent, now, self.peer, &self.service, self.direction);
        self.party.send_if_modified(|party| std::mem::replace(party, current) != *party);
    }
}

/// A call whose record is written, with its duration, when this is dropped.
#[derive(Debug)]
pub(crate) struct RunningCall {
    /// `None` only while it is being dropped.
    call: Option<Call>,
    pub(super) log: Arc<CallLog>,
    clock: Clock,
    began: Mono,
}

impl RunningCall {
    fn new(
        log: &Arc<CallLog>,
        clock: Clock,
        direction: Direction,
        kind: CallKind,
        service: &Service,
    ) -> Self {
        let now = clock.now();
        let call = Call::new(Stamp(now.wall), direction, kind, service.as_str());
        Self { call: Some(call), log: log.clone(), clock, began: now.mono }
    }

    /// Starts another record with the same beginning and details, as for one call of a batch.
    pub(crate) fn fork(&self) -> Self {
        Self { call: self.call.clone(), log: self.log.clone(), ..*self }
    }

    /// Ends the call without a record.
    pub(crate) fn discard(mut self) {
        self.call = None;
    }

    /// Notes that the call began this much earlier than its record.
    pub(super) fn backdate(&mut self, by: Duration) {
        self.at = Stamp(Wall(self.at.0.0.saturating_sub(Wall(0).after(by).0)));
        self.duration_ms = millis(by);
    }

    /// Notes that a rule has refused the call.
    pub(crate) fn refuse(&mut self, code: Code, rule: &str) {
        self.fail(code);
        self.rule = Some(rule.to_owned());
    }

    /// Notes that the call ended in an error with this code.
    pub(crate) fn fail(&mut self, code: Code) {
        self.outcome = outcome_of(code);
        self.error = Some(code.as_str().to_owned());
    }
}

fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

fn outcome_of(code: Code) -> CallOutcome {
    match code {
        _ if code.denies_access() => CallOutcome::Denied,
        Code::RateLimited => CallOutcome::Limited,
        _ => CallOutcome::Failed,
    }
}

impl Deref for RunningCall {
    type Target = Call;

    fn deref(&self) -> &Call {
        self.call.as_ref().expect("a running call has its record")
    }
}

impl DerefMut for RunningCall {
    fn deref_mut(&mut self) -> &mut Call {
        self.call.as_mut().expect("a running call has its record")
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        if let Some(mut call) = self.call.take() {
            let took = millis(self.clock.mono().since(self.began));
            call.duration_ms = ((call.duration_ms + took) * 1e3).round() / 1e3;
            self.log.record(call);
        }
    }
}

impl Stream {
    /// Returns the origin of this stream's records.
    pub(crate) fn calls(&self) -> Arc<CallSource> {
        self.open.entry.calls.clone()
    }
}

impl Streams {
    /// Starts the record of a call that has no stream.
    pub(crate) fn begin_record(
        &self,
        direction: Direction,
        kind: CallKind,
        service: &Service,
    ) -> RunningCall {
        RunningCall::new(&self.calls, self.agent.clock, direction, kind, service)
    }

    /// Asks the core about the other side of a stream.
    pub(crate) async fn party(
        &self,
        peer: NodeId,
        service: &Service,
        direction: Direction,
    ) -> Result<DatedParty, ApiError> {
        let changes = self.permit_changes.load(Ordering::Acquire);
        let (now, service) = (self.agent.now(), service.clone());
        let read = move |agent: &Agent| Party::read(agent, now, peer, &service, direction);
        Ok((self.agent.query(read).await?, changes))
    }

    pub(super) fn source(
        &self,
        party: Party,
        service: &Service,
        direction: Direction,
        connection: Option<&Connection>,
    ) -> Arc<CallSource> {
        Arc::new(CallSource {
            peer: party.peer,
            service: service.clone(),
            direction,
            clock: self.agent.clock,
            rates: self.rates.clone(),
            log: self.calls.clone(),
            party: watch::Sender::new(party),
            connection: connection.map(Connection::weak_handle),
            route: Mutex::new(None),
        })
    }

    /// Reads the permits of all open streams again.
    pub(crate) fn refresh_permits(&self, now: Now, agent: &Agent) {
        let tables = self.tables();
        self.permit_changes.fetch_add(1, Ordering::Release);
        tables.open.values().for_each(|entry| entry.calls.refresh(agent, now));
    }

    /// Reads a new stream's permit again, if permits have changed since it was read.
    pub(super) fn recheck_permit(&self, entry: &Entry, changes: u64) {
        if changes != self.permit_changes.load(Ordering::Acquire) {
            let (handle, now, source) = (self.agent.clone(), self.agent.now(), entry.calls.clone());
            task::spawn(async move { handle.query(move |agent| source.refresh(agent, now)).await });
        }
    }
}
