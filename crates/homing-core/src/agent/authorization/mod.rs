//! Answers incoming streams and pings as [`super::access`] decides, and obtains the evidence that
//! the decision depends on (`spec/21-attestation.md`).
//!
//! ```text
//! a decision needs evidence ──Challenge──► shell ──Report──► verdict
//!        the call waits ◄───── renewed at half its age limit ◄──┘
//! ```
//! Reports are never stored and belong to one instance, so a restart or move of either side
//! starts without access. `challenges` schedules them, and `verdicts` sums them up for each peer.

mod challenges;
pub(super) mod losses;
pub(super) mod verdicts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::attestation::Requirement;
use homing_types::{InstanceId, Mono, NodeId, Rank, Service};

use super::access::{Evidence, built_in};
use super::change::Change;
use super::context::{Context, Part};
use super::protocols::{fleets, keys};
use super::state::{Setup, State};
use super::touched::Touched;
use crate::deadlines::Deadlines;
use crate::io::{
    Answer, Challenge, EvidenceStatus, Failure, LinkId, Output, Report, RequestId,
    ServiceRequirements,
};
use crate::message::{EchoReply, Message, Refusal};
use crate::restrictions::Restrictions;
pub(super) use challenges::{challenge_for, current_report};

/// The minimum interval between challenges to one instance, however often it calls.
const RETRY_MIN: Duration = Duration::from_secs(2);
/// How long a call waits for a report. The opener of a stream gives up after 5 s.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Waiting calls per peer; further ones are refused.
const WAITING_MAX: usize = 1_024;
/// Services with a requirement that one peer may call; a fleet rule can cover any name.
const CALLED_MAX: usize = 256;
/// The publishers' requirements that are watched for one peer; the oldest gives way.
const FOR_COPIES_MAX: usize = 8;

/// The requirements of the local services, and the peers' evidence.
pub(crate) struct Authorization {
    pub services: ServiceRequirements,
    pub restrictions: Restrictions,
    /// The rank of the latest record of another home whose restrictions have been compared.
    compared: Rank,
    /// The trusted peers that have a requirement or a report.
    peers: BTreeMap<NodeId, Attester>,
    /// The calls that wait until their peer's key or name has been checked.
    unchecked: BTreeMap<NodeId, Vec<Call>>,
    touched: Touched,
    /// When each of `peers` next needs a look, if nothing happens to it.
    deadlines: Deadlines<NodeId>,
}

/// A peer that has to present evidence.
#[derive(Default)]
struct Attester {
    /// The services that the peer has called and that require evidence.
    called: BTreeSet<Service>,
    /// What the publishers of the copies that it has last asked for require, the oldest first.
    for_copies: Vec<Requirement>,
    report: Option<Report>,
    in_flight: Option<Challenge>,
    /// When the last challenge ended.
    finished: Mono,
    /// The services whose requirements were met at the last tick; `None` stands for the grant.
    open: BTreeSet<Option<Service>>,
    /// The verdict that was last logged.
    logged: Option<EvidenceStatus>,
    /// The calls that are waiting for a report, with their deadlines, oldest first.
    waiting: Vec<(Mono, Call)>,
}

/// What happens to a permitted call, given the peer's evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Gate {
    Open,
    /// A report, or the relays' word on the peer's key or name, is on its way.
    Wait,
    Closed(String),
}

/// An incoming call that can wait for a report.
#[derive(Clone)]
pub(crate) enum Call {
    Stream { request: RequestId, endpoint: InstanceId, service: Service },
    Echo { link: LinkId, token: u64 },
    Mail { link: LinkId, bytes: Vec<u8> },
}

impl Call {
    /// A sender has only one batch in flight, so a later batch is a retransmission.
    fn repeats(&self, earlier: &Self) -> bool {
        matches!((self, earlier), (Self::Mail { .. }, Self::Mail { .. }))
    }
}

impl Authorization {
    pub(super) fn new(Setup { me, stored, .. }: &mut Setup<'_>) -> Self {
        let marks = stored.own_record.as_ref().map(|it| (it.restriction_marks(), it.issued));
        let (marks, as_of) = marks.unwrap_or_default();
        Self {
            restrictions: Restrictions::new(*me, &marks, as_of),
            compared: Rank::default(),
            services: Ok(BTreeMap::new()),
            peers: BTreeMap::new(),
            unchecked: BTreeMap::new(),
            touched: Touched::default(),
            deadlines: Deadlines::default(),
        }
    }

    /// Returns whether the service has a requirement whose expiry is not watched for this peer.
    pub(crate) fn is_untracked(
        &self,
        peer: NodeId,
        service: &Service,
        evidence: &Evidence,
    ) -> bool {
        !evidence.by_service.is_empty()
            && self.peers.get(&peer).is_none_or(|attester| !attester.called.contains(service))
    }

    fn called(&self, peer: NodeId) -> impl Iterator<Item = &Service> {
        self.peers.get(&peer).into_iter().flat_map(|attester| &attester.called)
    }

    fn attester(&mut self, peer: NodeId) -> &mut Attester {
        self.touched.peers.insert(peer);
        self.peers.entry(peer).or_default()
    }

    fn take_calls(&mut self, peer: NodeId, until: Mono) -> Vec<Call> {
        let Some(attester) = self.peers.get_mut(&peer) else { return Vec::new() };
        let due = attester.waiting.extract_if(.., |(deadline, _)| *deadline <= until);
        due.map(|(_, call)| call).collect()
    }
}

impl Part for Context<'_, Authorization> {
    fn on_change(&mut self, change: &Change) {
        self.own().touched.note(change);
        self.review_restrictions(change);

        match change {
            Change::AccessChanged(None) => self.track_all_granted(),
            Change::AccessChanged(Some(peer))
            | Change::StatementsChanged(peer)
            | Change::TrustChanged { peer, .. } => self.track_granted(*peer),
            // Evidence also ages by the wall clock.
            Change::Resumed => {
                let Authorization { peers, touched, .. } = self.own();
                touched.peers.extend(peers.keys());
            }
            Change::TrackService { peer, service } => self.track(*peer, service),
            Change::Challenge(peer) => self.challenge(*peer),
            Change::ContactAdded(peer) => {
                self.track_granted(*peer);
                self.resume_unchecked(*peer);
            }
            // A ping or message whose link has closed is dropped when it is resumed.
            Change::KeyChecked(peer) | Change::LinkDown { peer, .. } => {
                self.resume_unchecked(*peer)
            }
            Change::CaughtUp => {
                for (peer, calls) in std::mem::take(&mut self.own().unchecked) {
                    self.resume(peer, calls);
                }
            }
            Change::HoldCall(peer, call) => self.hold(*peer, call.clone()),
            _ => {}
        }
    }

    fn tick(&mut self) {
        self.tick_attesters();
    }

    fn next_wakeup(&self) -> Option<Mono> {
        self.authorization.deadlines.next()
    }
}

impl<P> Context<'_, P> {
    /// Lets a permitted call pass, or has the peer challenged if that may help. `service` is the
    /// local service that the peer wants to use, if any.
    pub(crate) fn gate(
        &mut self,
        peer: NodeId,
        service: Option<&Service>,
        evidence: &Evidence,
    ) -> Gate {
        // Evidence is of no use until it is settled that the key still speaks for the peer, and
        // that the peer still has its place in the fleet.
        if keys::needs_check(self, peer) {
            self.emit(Change::CheckKey(peer));
            return Gate::Wait;
        }
        if service.is_some() && fleets::has_unchecked_claim(self, peer) {
            return Gate::Wait;
        }

        // A fleet's rule can cover any name, so a caller could make this list grow without end.
        if let Some(service) = service
            && self.authorization.is_untracked(peer, service, evidence)
        {
            self.emit(Change::TrackService { peer, service: service.clone() });
            if self.authorization.called(peer).count() >= CALLED_MAX {
                return Gate::Closed(format!("more than {CALLED_MAX} services need evidence"));
            }
        }

        let Some(reason) = evidence.status.objection() else { return Gate::Open };
        if service.is_some() && losses::awaits_statement(self, peer) {
            return Gate::Wait;
        }

        // The call waits only if a new report could change the answer.
        let Authorization { services, restrictions, .. } = &self.authorization;
        let are_requirements_lost =
            service.is_some_and(|service| services.is_err() || restrictions.closes(peer, service));
        let may_improve = evidence.status == EvidenceStatus::Unchecked || may_improve(self, peer);
        if are_requirements_lost || !may_improve {
            return Gate::Closed(reason.to_owned());
        }

        self.emit(Change::Challenge(peer));
        Gate::Wait
    }
}

/// Returns whether a caller with a negative verdict can expect a new one soon. It does not wait for
/// a challenge that hangs.
fn may_improve(state: &State, peer: NodeId) -> bool {
    let finished = state.authorization.peers.get(&peer).map(|attester| attester.finished);
    match challenges::open_challenge(state, peer) {
        Some(challenge) => state.now.mono.since(challenge.started.mono) < RETRY_MIN,
        None => state.now.mono.since(finished.unwrap_or_default()) >= RETRY_MIN,
    }
}

impl Context<'_, Authorization> {
    /// Authorises an incoming stream, which may have to wait for a report.
    pub(crate) fn authorize_stream(
        &mut self,
        request: RequestId,
        endpoint: InstanceId,
        service: Service,
    ) {
        if endpoint == self.settings.main {
            let peer = self.me;
            let checked = self.access(self.now, peer).incoming(&service).check();
            return self.finish(request, checked.map(|_| Answer::Authorized { peer }));
        }
        let Some(peer) = self.connections.admission.owner(endpoint) else {
            return self.finish(request, Err(Failure::Unproven { endpoint }));
        };
        let evidence = match self.access(self.now, peer).at(endpoint).incoming(&service).check() {
            Ok(evidence) => evidence,
            Err(failure) => return self.finish(request, Err(failure)),
        };
        self.emit(Change::StreamPermitted { peer, service: service.clone() });
        match self.gate(peer, Some(&service), &evidence) {
            Gate::Open => self.finish(request, Ok(Answer::Authorized { peer })),
            Gate::Wait => self.hold(peer, Call::Stream { request, endpoint, service }),
            Gate::Closed(reason) => {
                let failure = losses::refusal(self, peer, &service, reason);
                self.finish(request, Err(failure));
            }
        }
    }

    /// Answers a user's ping, which may have to wait for a report.
    pub(crate) fn on_echo(&mut self, link: LinkId, token: u64) {
        let Some((peer, endpoint)) = self.connections.caller_on(link) else { return };
        let service = built_in(Service::PING);
        let refused = match self.access(self.now, peer).at(endpoint).incoming(&service).check() {
            Ok(evidence) => match self.gate(peer, Some(&service), &evidence) {
                Gate::Open => None,
                Gate::Wait => return self.hold(peer, Call::Echo { link, token }),
                Gate::Closed(_) => Some(Refusal::ScopeDenied),
            },
            Err(Failure::Refused { refusal, .. }) => Some(refusal),
            Err(Failure::ScopeDenied { .. }) => Some(Refusal::ScopeDenied),
            Err(_) => Some(Refusal::NotTrusted),
        };
        self.send(link, Message::EchoReply(EchoReply { token, refused }));
    }

    /// Replaces the requirements of the local services.
    pub(crate) fn require(&mut self, services: ServiceRequirements) {
        self.own().services = services;
        self.own().touched.everyone = true;
        self.enforce(None);
        self.output(Output::PermitsChanged { peer: Some(self.me) });
        self.track_all_granted();
    }

    /// Watches what the publisher of a copy requires, and challenges the peer if that may help.
    pub(crate) fn require_for_copy(&mut self, peer: NodeId, required: Vec<Requirement>) {
        let watched = &mut self.own().attester(peer).for_copies;
        watched.retain(|it| !required.contains(it));
        watched.extend(required);
        watched.drain(..watched.len().saturating_sub(FOR_COPIES_MAX));
        if may_improve(self, peer) {
            self.challenge(peer);
        }
    }

    fn track_all_granted(&mut self) {
        for peer in self.fleets.contacts().collect::<Vec<_>>() {
            self.track_granted(peer);
        }
    }

    /// Watches the requirements that have been added to services which a member is already using.
    fn track_granted(&mut self, peer: NodeId) {
        let untracked = self.fleets.granted(peer).filter(|service| {
            let evidence = self.access(self.now, peer).incoming(service).evidence;
            self.authorization.is_untracked(peer, service, &evidence)
        });
        for service in untracked.cloned().collect::<Vec<_>>() {
            self.track(peer, &service);
        }
    }

    /// Starts watching a service's requirement for this peer, unless it has reached the limit.
    fn track(&mut self, peer: NodeId, service: &Service) {
        // The requirement may be new, with streams already open.
        self.enforce(Some(peer));
        let called = &mut self.own().attester(peer).called;
        if called.len() < CALLED_MAX {
            called.insert(service.clone());
        }
    }

    /// Keeps a call until the peer's key and name have been checked, or else until the next report.
    fn hold(&mut self, peer: NodeId, call: Call) {
        if keys::needs_check(self, peer) || fleets::has_unchecked_claim(self, peer) {
            let waiting = self.own().unchecked.entry(peer).or_default();
            waiting.retain(|earlier| !call.repeats(earlier));
            if waiting.len() < WAITING_MAX {
                return waiting.push(call);
            }
            return self.abandon(peer, &call);
        }
        let deadline = self.now.mono.after(WAIT_MAX);
        let waiting = &mut self.own().attester(peer).waiting;
        waiting.retain(|(_, earlier)| !call.repeats(earlier));
        if waiting.len() < WAITING_MAX {
            waiting.push((deadline, call));
        } else {
            self.abandon(peer, &call);
        }
    }

    fn resume_unchecked(&mut self, peer: NodeId) {
        let calls = self.own().unchecked.remove(&peer);
        self.resume(peer, calls.unwrap_or_default());
    }

    fn resume_calls(&mut self, peer: NodeId) {
        let calls = self.own().take_calls(peer, Mono::MAX);
        self.resume(peer, calls);
    }

    fn resume(&mut self, peer: NodeId, calls: Vec<Call>) {
        for call in calls {
            match call {
                Call::Stream { request, endpoint, service } => {
                    self.authorize_stream(request, endpoint, service)
                }
                Call::Echo { link, token } => self.on_echo(link, token),
                Call::Mail { link, bytes } => {
                    let message = Box::new(Message::Mail(bytes));
                    self.emit(Change::Redeliver { link, peer, message });
                }
            }
        }
    }

    /// Gives up on the calls whose deadline is at or before `until`.
    fn abandon_calls(&mut self, peer: NodeId, until: Mono) {
        for call in self.own().take_calls(peer, until) {
            self.abandon(peer, &call);
        }
    }

    /// Refuses a stream. Pings and messages are retried by their sender.
    fn abandon(&mut self, peer: NodeId, call: &Call) {
        if let Call::Stream { request, service, .. } = call {
            let reason = "the evidence did not arrive in time".to_owned();
            let failure = losses::refusal(self, peer, service, reason);
            self.finish(*request, Err(failure));
        }
    }
}
