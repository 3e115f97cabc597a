//! Checks safety invariants throughout a simulation. Liveness is checked in [`super::converge`].
//!
//! * Stored state never regresses, and data is stored before it is sent.
//! * A private agent's addresses reach only trusted peers and fellow members.
//! * Streams stay open only while trusted, and every command gets one timely reply.
//! * Outputs per input and links per run are bounded.
//! * Nobody follows a key that it knows to be stolen; see [`super::theft`].

use std::collections::BTreeMap;

use homing_core::Message;
use homing_core::io::{Answer, DialTarget, Door, Event as Notice, Failure, Write};
use homing_core::limits::{LINKS_MAX, LINKS_PUBLIC_MAX};
use homing_types::limits::RECORD_BYTES_MAX;
use homing_types::sign1::Envelope;
use homing_types::{AgentRecord, Mono, NodeId, Rank, StatementKind, UnverifiedRecord};

use super::clock::timestamp;
use super::hostile::keep;
use super::link::LinkIx;
use super::mesh::{Canary, Mesh};
use super::run::RunIx;

/// Maximum outputs per input, in addition to [`OUTPUTS_PER_LINK_MAX`] per link.
const OUTPUTS_MAX: u64 = 160;
/// Outputs that one input may cause per link.
const OUTPUTS_PER_LINK_MAX: u64 = 8;
/// Maximum links to one peer, allowing for a burst of unauthenticated links after a partition.
const LINKS_PER_PEER_MAX: usize = 16;
/// Time allowed to notice an expiry. Links are checked every 0.8 s.
const EXPIRY_SECONDS_MAX: u32 = 3;

/// An invariant violation.
#[derive(Clone, Debug)]
pub struct Finding {
    /// The time of the violation.
    pub at: Mono,
    /// The run responsible, if any.
    pub run: Option<RunIx>,
    /// A description of the violation.
    pub what: String,
}

impl std::fmt::Display for Finding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.run {
            Some(run) => write!(f, "at {} in run {}: {}", timestamp(self.at), run.0, self.what),
            None => write!(f, "at {}: {}", timestamp(self.at), self.what),
        }
    }
}

/// The state of the invariant checkers.
#[derive(Debug, Default)]
pub struct Checks {
    pub(super) findings: Vec<Finding>,
    notices: BTreeMap<&'static str, u64>,
    /// Whether the current input caused a statement to be written.
    pub(crate) trust_touched: bool,
    /// Seconds that each stream has been open without trust, keyed by index and side.
    untrusted: BTreeMap<(usize, usize), u32>,
    /// Number of streams accepted.
    pub authorized: u64,
    /// Dials begun.
    pub(super) dials: u64,
    /// DHT messages sent.
    pub dht_messages: u64,
    /// Gossip messages sent.
    pub gossip_messages: u64,
}

impl Checks {
    /// Returns the number of notifications of a kind.
    #[must_use]
    pub fn notices(&self, kind: &str) -> u64 {
        self.notices.get(kind).copied().unwrap_or(0)
    }

    pub(crate) fn count_notice(&mut self, notice: &Notice) {
        let kind = match notice {
            Notice::PeerConnected { .. } => "peer_connected",
            Notice::PeerDisconnected { .. } => "peer_disconnected",
            Notice::PeerMoved { .. } => "peer_moved",
            Notice::TrustChanged { .. } => "trust_changed",
            Notice::TrustRestored { .. } => "trust_restored",
            Notice::Published { .. } => "published",
            Notice::Superseded { .. } => "superseded",
            Notice::Equivocation { .. } => "equivocation",
            Notice::NameMoved { .. } => "name_moved",
            Notice::LogForked { .. } => "log_forked",
            Notice::ClockSkew { .. } => "clock_skew",
            Notice::VersionMismatch { .. } => "version_mismatch",
            Notice::Misbehaviour { .. } => "misbehaviour",
            _ => "other",
        };
        *self.notices.entry(kind).or_default() += 1;
    }
}

impl Mesh {
    /// Records a violation, which stops the simulation.
    pub(super) fn found(&mut self, run: impl Into<Option<RunIx>>, what: String) {
        self.checks.findings.push(Finding { at: self.now(), run: run.into(), what });
    }

    /// Returns whether a run's store shows mutual trust with `peer`.
    #[must_use]
    pub fn trusts(&self, run: RunIx, peer: NodeId) -> bool {
        self.disk(run).mutual(self.runs[run.0].node_id, peer, self.now_of(run))
    }

    fn may_reveal_to(&self, run: RunIx, peer: NodeId) -> bool {
        self.trusts(run, peer) || self.are_fellows(run, peer)
    }

    pub(crate) fn check_burst(&mut self, run: RunIx, outputs: u64, links: u64) {
        if outputs > OUTPUTS_MAX + OUTPUTS_PER_LINK_MAX * links {
            self.found(run, format!("one input caused {outputs} outputs with {links} links"));
        }
        if std::mem::take(&mut self.checks.trust_touched) {
            self.check_streams_of(run);
        }
    }

    pub(crate) fn check_links(&mut self) {
        for ix in self.runs_where(|run| run.core().is_some()) {
            let run = &self.runs[ix.0];
            let mut by_peer: BTreeMap<RunIx, usize> = BTreeMap::new();
            for link in run.links.values() {
                *by_peer.entry(self.links[link.0].far_end(ix).run).or_default() += 1;
            }
            let most = by_peer.values().copied().max().unwrap_or(0);
            let is_public = self.identities[run.agent.0].serves.is_some();
            let links_max = if is_public { LINKS_PUBLIC_MAX } else { LINKS_MAX };
            if run.links.len() > links_max || most > LINKS_PER_PEER_MAX {
                let what = format!("{} links, {most} of them with one peer", run.links.len());
                self.found(ix, what);
            }
        }
    }

    pub(crate) fn check_deadlines(&mut self) {
        let now = self.now();
        let late: Vec<_> = (0..self.runs.len())
            .map(RunIx)
            .flat_map(|ix| self.runs[ix.0].waiting.iter().map(move |(r, w)| (ix, *r, *w)))
            .filter(|(_, _, waiting)| waiting.until < now)
            .collect();
        for (run, request, waiting) in late {
            let since = timestamp(waiting.since);
            self.found(run, format!("{request:?} issued at {since} was not answered in time"));
        }
    }

    /// Checks that streams close shortly after trust expires or the clock jumps.
    pub(crate) fn check_streams(&mut self) {
        let before = std::mem::take(&mut self.checks.untrusted);
        for (ix, side) in self.untrusted_streams(None) {
            let seconds = before.get(&(ix, side)).map_or(1, |seconds| seconds + 1);
            self.checks.untrusted.insert((ix, side), seconds);
            if seconds > EXPIRY_SECONDS_MAX {
                let (run, peer) = (self.streams[ix].runs[side], self.streams[ix].peers[1 - side]);
                self.found(run, format!("a stream with {peer:?} stays open without trust"));
            }
        }
    }

    /// Checks that streams close immediately when an input ends trust.
    fn check_streams_of(&mut self, run: RunIx) {
        if let Some((ix, side)) = self.untrusted_streams(Some(run)).first().copied() {
            let peer = self.streams[ix].peers[1 - side];
            self.found(run, format!("a stream with {peer:?} is open without trust"));
        }
    }

    /// Returns the open stream ends whose peer is not trusted.
    fn untrusted_streams(&self, of: Option<RunIx>) -> Vec<(usize, usize)> {
        let ends = self.streams.iter().enumerate().flat_map(|(ix, _)| [(ix, 0), (ix, 1)]);
        ends.filter(|(ix, side)| {
            let (stream, run) = (&self.streams[*ix], self.streams[*ix].runs[*side]);
            let open = stream.open[*side] && stream.accepted && self.runs_agent(run);
            let asked = of.is_none_or(|of| of == run);
            open && asked && !self.trusts(run, stream.peers[1 - *side])
        })
        .collect()
    }

    pub(crate) fn check_authorized(
        &mut self,
        run: RunIx,
        stream: usize,
        answer: &Result<Answer, Failure>,
    ) {
        let Ok(Answer::Authorized { peer }) = answer else { return };
        self.checks.authorized += 1;
        let opener = self.streams[stream].peers[0];
        let service = super::stream::service();
        let me = self.runs[run.0].node_id;
        let ours = self.disk(run).statements.get(&(me, *peer));
        let covered = ours.is_some_and(|ours| ours.scope().covers(&service));
        if *peer != opener || !self.trusts(run, *peer) || !covered {
            let what = format!("{opener:?} was admitted as {peer:?} without trust for {service}");
            self.found(run, what);
        }
    }

    /// Returns whether an identity hides its addresses behind a relay.
    fn is_private(&self, peer: NodeId) -> bool {
        let Some(agent) = self.by_node.get(&peer) else { return false };
        let identity = &self.identities[agent.0];
        !identity.relays.is_empty() && identity.serves.is_none()
    }

    pub(crate) fn check_message(&mut self, run: RunIx, ix: LinkIx, message: &Message) {
        match message {
            Message::Hello(hello) => self.check_record(run, &hello.record),
            Message::Records(records) => {
                for record in records {
                    self.check_record(run, record);
                }
            }
            Message::Answer(answer) => {
                for record in &answer.records {
                    self.check_record(run, record);
                }
            }
            Message::Trust(sync) => {
                if let Some(mine) = &sync.mine {
                    self.check_statement(run, mine);
                }
            }
            Message::Dht(_) => {
                self.checks.dht_messages += 1;
                if self.options.dht.is_none() {
                    self.found(run, "a DHT message was sent while the DHT is off".into());
                }
            }
            Message::Gossip(_) => {
                self.checks.gossip_messages += 1;
                if self.options.gossip.is_none() {
                    self.found(run, "a gossip message was sent although gossip is off".into());
                }
            }
            Message::Candidates(_) => {
                let peer = self.runs[self.links[ix.0].far_end(run).run.0].node_id;
                if self.is_private(self.runs[run.0].node_id) && !self.may_reveal_to(run, peer) {
                    let what = format!("direct addresses were sent to the untrusted peer {peer:?}");
                    self.found(run, what);
                }
            }
            _ => {}
        }
    }

    fn check_record(&mut self, run: RunIx, bytes: &[u8]) {
        if !self.runs_agent(run) {
            return;
        }
        let Some((record, rank)) = content(bytes) else {
            self.found(run, "an invalid record was sent".into());
            return;
        };
        let owner = record.public_key.node_id();
        if self.is_private(owner) && !record.direct.is_empty() {
            self.found(run, format!("a record leaks the addresses of {owner:?}"));
        }
        if owner == self.runs[run.0].node_id {
            self.check_own_record(run, &record, rank, bytes);
        }
    }

    /// Checks that a run stores its record before sending it. A superseded run may forward its
    /// successor's.
    fn check_own_record(&mut self, run: RunIx, record: &AgentRecord, rank: Rank, bytes: &[u8]) {
        let durable = self.disk(run).own.as_ref();
        let mine = [self.runs[run.0].front, self.runs[run.0].main].contains(&record.instance);
        // No link opens without the record, so it does not wait for a disk that has stalled.
        let has_stalled = self.runs[run.0].driver.as_ref().is_some_and(|it| it.has_stalled);
        if mine && !has_stalled && durable.is_none_or(|own| own.rank() < rank) {
            self.found(run, format!("own record {:?} sent before it was durable", record.sequence));
        }
        keep(&mut self.archive.records, bytes);
    }

    fn check_statement(&mut self, run: RunIx, bytes: &[u8]) {
        if !self.runs_agent(run) {
            return;
        }
        let durable = self.disk(run).statements.values().any(|s| s.bytes() == bytes);
        keep(&mut self.archive.statements, bytes);
        if !durable {
            self.found(run, "a statement was sent before it was durable".into());
        }
    }

    pub(crate) fn check_dial(&mut self, run: RunIx, target: &DialTarget) {
        self.checks.dials += 1;
        let DialTarget::Endpoint { endpoint, from: Door::Main, .. } = target else { return };
        if !self.runs[run.0].two_doors() {
            return;
        }
        let Some((to, _)) = self.endpoints.get(endpoint) else { return };
        let peer = self.runs[to.0].node_id;
        if !self.may_reveal_to(run, peer) {
            self.found(run, format!("the main endpoint dialled the untrusted peer {peer:?}"));
        }
    }

    /// Checks that hole punching reveals addresses only to trusted peers.
    pub(crate) fn check_introduction(&mut self, ix: LinkIx) {
        let link = &self.links[ix.0];
        if !link.paths.direct || link.paths.relay.is_none() {
            return;
        }
        let [a, b] = link.runs();
        for (run, other) in [(a, b), (b, a)] {
            let peer = self.runs[other.0].node_id;
            let private = self.runs[run.0].two_doors() && self.runs_agent(run);
            // A run that has ever trusted the peer may have revealed its addresses.
            let ours = self.disk(run).statements.get(&(self.runs[run.0].node_id, peer));
            let ever_trusted = ours.is_some_and(|ours| ours.kind != StatementKind::Reject);
            if private && self.links[ix.0].alive() && !ever_trusted && !self.are_fellows(run, peer)
            {
                self.found(run, format!("a direct path leaks the address to {peer:?}"));
            }
        }
    }

    /// Injects the bug of accepting older records.
    pub(crate) fn play_canary(&mut self, run: RunIx, message: &Message) {
        if self.options.canary != Some(Canary::AcceptOlderRecords) {
            return;
        }
        let Message::Records(records) = message else { return };
        for bytes in records {
            let parsed =
                UnverifiedRecord::parse(bytes).and_then(UnverifiedRecord::verify_signature);
            let Ok(record) = parsed else { continue };
            let stored = self.disk(run).records.get(&record.node_id());
            if stored.is_some_and(|stored| record.precedence(stored).is_lt()) {
                self.write(run, vec![Write::Record(record)]);
            }
        }
    }
}

/// Decodes a record without verifying it.
fn content(bytes: &[u8]) -> Option<(AgentRecord, Rank)> {
    let envelope = Envelope::open(bytes, RECORD_BYTES_MAX).ok()?;
    let record: AgentRecord = envelope.decode().ok()?;
    let rank = Rank { generation: envelope.claimed_generation(), sequence: record.sequence };
    Some((record, rank))
}
