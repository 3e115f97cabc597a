//! Checks that a world converges once the faults stop.
//!
//! * Only the latest run of each identity is active; the others know they are superseded.
//! * Peers and their stores agree on trust, which persists unless revoked or expired.
//! * Trusted peers are connected, directly if their NATs allow it.
//! * No agent trusts an attacker.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_core::io::{Answer, Command, TrustState};
use homing_core::view::PeerView;
use homing_types::{NodeId, StatementKind};

use super::link::LinkIx;
use super::mesh::Mesh;
use super::run::{AgentIx, Run, RunIx};

/// Two agents with a trust request between them.
#[derive(Clone, Copy, Debug)]
pub struct Pair {
    /// The requesting agent.
    pub a: AgentIx,
    /// The responding agent.
    pub b: AgentIx,
    /// Whether both stores have ever held mutual trust at the same time.
    pub established: bool,
    /// Whether the trust was revoked or has expired.
    pub ended: bool,
}

impl Pair {
    pub(super) fn peer_of(&self, agent: AgentIx) -> Option<AgentIx> {
        [(self.a, self.b), (self.b, self.a)].iter().find(|p| p.0 == agent).map(|p| p.1)
    }
}

/// The peer list of each identity's active run.
struct Views {
    current: BTreeMap<AgentIx, RunIx>,
    peers: BTreeMap<(RunIx, NodeId), PeerView>,
}

impl Mesh {
    /// Sends a trust request from `a` to `b` and tracks the pair.
    pub fn establish_trust(&mut self, a: AgentIx, b: AgentIx) {
        self.establish_trust_for(a, b, None);
    }

    /// Like [`Mesh::establish_trust`], for a limited time.
    pub fn establish_trust_for(&mut self, a: AgentIx, b: AgentIx, lifetime: Option<Duration>) {
        let ended = lifetime.is_some();
        match self.pairs.iter_mut().find(|pair| pair.peer_of(a) == Some(b)) {
            Some(pair) => pair.ended |= ended,
            None => self.pairs.push(Pair { a, b, established: false, ended }),
        }
        let run = self.active(a);
        if self.runs_agent(run) {
            let (peer, reason) = (self.peer(b), Some("work".into()));
            self.command(run, Command::Handshake { peer, reason, services: None, lifetime });
        }
    }

    /// Revokes `a`'s trust in `b`.
    pub fn revoke(&mut self, a: AgentIx, b: AgentIx) {
        let run = self.active(a);
        if !self.runs_agent(run) {
            return;
        }
        let peer = self.peer(b);
        let request = self.command(run, Command::Revoke { peer });
        // The revocation may have been stored even if the run crashed before replying.
        let answered = self.runs[run.0].answered.get(&request);
        let done = answered.is_none_or(|answered| answered.answer.is_ok());
        let pair = self.pairs.iter_mut().find(|p| p.peer_of(a) == Some(b));
        if let Some(pair) = pair.filter(|_| done) {
            pair.ended = true;
            self.void_what_it_does_not_hold(a, run);
        }
    }

    /// Models the trust floor: a revocation voids grants made by another instance with a different
    /// store.
    fn void_what_it_does_not_hold(&mut self, a: AgentIx, run: RunIx) {
        let me = self.id(a);
        let disk = &self.homes[&(a, self.runs[run.0].socket.host)];
        for pair in &mut self.pairs {
            let Some(other) = pair.peer_of(a) else { continue };
            let held = disk.statements.contains_key(&(me, self.identities[other.0].node_id));
            pair.ended |= !held;
        }
    }

    /// Models the trust floor for an agent that is about to lose its store: a peer that has missed
    /// the grant that was reissued after a revocation can only return a void one.
    pub(super) fn void_what_was_not_reissued(&mut self, a: AgentIx) {
        let me = self.id(a);
        let statements = |agent: AgentIx| {
            let disk = self.homes.get(&(agent, self.identities[agent.0].host));
            disk.map(|disk| &disk.statements)
        };
        let own = statements(a).into_iter().flatten().filter(|((from, _), _)| *from == me);
        let revocations = own.filter(|(_, statement)| statement.kind == StatementKind::Revoke);
        let Some(floor) = revocations.map(|(_, statement)| statement.issued).max() else { return };
        for pair in &mut self.pairs {
            let Some(other) = pair.peer_of(a) else { continue };
            let key = (me, self.identities[other.0].node_id);
            let copy = statements(other).and_then(|held| held.get(&key));
            pair.ended |= copy.is_some_and(|copy| copy.issued < floor);
        }
    }

    /// Returns whether `a` considers its trust with `b` mutual.
    #[must_use]
    pub fn reports_mutual(&self, a: AgentIx, b: AgentIx) -> bool {
        self.trust_state(a, b) == TrustState::Mutual
    }

    /// Returns `a`'s view of its trust with `b`.
    #[must_use]
    pub fn trust_state(&self, a: AgentIx, b: AgentIx) -> TrustState {
        let run = self.active(a);
        let peer = self.id(b);
        let core = self.runs[run.0].core();
        let peers = core.map_or_default(|core| core.peers(self.now_of(run)));
        peers.iter().find(|p| p.node_id == peer).map_or(TrustState::None, |p| p.trust.state)
    }

    /// Returns an established link between two agents, preferring a direct one.
    #[must_use]
    pub fn linked(&self, a: AgentIx, b: AgentIx) -> Option<LinkIx> {
        self.linked_runs(self.run_of(a), self.run_of(b))
    }

    fn linked_runs(&self, a: RunIx, b: RunIx) -> Option<LinkIx> {
        let whole = |ix: &&LinkIx| {
            let link = &self.links[ix.0];
            link.far_end(a).run == b
                && link.ends.iter().all(|end| end.open)
                && link.broken_since.is_none()
        };
        let links = self.runs[a.0].links.values().filter(whole);
        links.copied().max_by_key(|ix| self.links[ix.0].paths.direct)
    }

    pub(crate) fn watch_pairs(&mut self) {
        for i in 0..self.pairs.len() {
            let Pair { a, b, established: false, .. } = self.pairs[i] else { continue };
            let trusts = |a, b| self.latest_active(a).is_some_and(|a| self.trusts(a, self.id(b)));
            self.pairs[i].established = trusts(a, b) && trusts(b, a);
        }
    }

    fn latest_active(&self, agent: AgentIx) -> Option<RunIx> {
        self.runs.iter().rposition(|run| run.agent == agent && run.is_active()).map(RunIx)
    }

    /// Returns the agent's latest run that is not superseded, or else its latest.
    fn active(&self, agent: AgentIx) -> RunIx {
        self.latest_active(agent).unwrap_or_else(|| self.run_of(agent))
    }

    /// Checks all convergence conditions.
    ///
    /// # Errors
    /// Describes the first condition that fails.
    pub(crate) fn converged(&self) -> Result<(), String> {
        let views = self.views()?;
        for pair in &self.pairs {
            self.pair_converged(&views, pair)?;
        }
        self.strangers_stay_strangers(&views)
    }

    fn views(&self) -> Result<Views, String> {
        let mut current = BTreeMap::new();
        for agent in self.honest_agents() {
            current.insert(agent, self.active_run(agent)?);
        }
        let mut peers = BTreeMap::new();
        for run in current.values().copied() {
            let core = self.runs[run.0].core().expect("an active run has a core");
            for view in core.peers(self.now_of(run)) {
                peers.insert((run, view.node_id), view);
            }
        }
        Ok(Views { current, peers })
    }

    /// Returns an identity's only active run, checking that it has the latest record.
    fn active_run(&self, agent: AgentIx) -> Result<RunIx, String> {
        let active = self.runs_where(|run| run.agent == agent && run.is_active());
        let [one] = active[..] else {
            let agent = agent.0;
            return Err(format!("agent {agent} should have one active run, but has {active:?}"));
        };
        let sequence = |run: &Run| Some(run.core()?.own_record()?.sequence);
        let newest = self.runs.iter().filter(|run| run.agent == agent).filter_map(sequence).max();
        if newest.is_none() || newest != sequence(&self.runs[one.0]) {
            return Err(format!("run {} of agent {} lacks the latest record", one.0, agent.0));
        }
        Ok(one)
    }

    fn pair_converged(&self, views: &Views, pair: &Pair) -> Result<(), String> {
        let [a, b] = [pair.a, pair.b].map(|agent| views.current[&agent]);
        let [ia, ib] = [pair.a, pair.b].map(|agent| self.id(agent));
        let state = |run, peer| {
            views.peers.get(&(run, peer)).map_or(TrustState::None, |view| view.trust.state)
        };
        let (at_a, at_b) = (state(a, ib), state(b, ia));
        let mutual = at_a == TrustState::Mutual;
        let named = format!("agents {} and {} (runs {}, {})", pair.a.0, pair.b.0, a.0, b.0);

        // Both cores and both stores must agree, whether or not there is trust.
        if mutual != (at_b == TrustState::Mutual) {
            return Err(format!("{named}: trust is one-sided: {at_a:?} and {at_b:?}"));
        }
        if self.trusts(a, ib) != mutual || self.trusts(b, ia) != mutual {
            return Err(format!("{named}: a store disagrees with its core ({at_a:?}, {at_b:?})"));
        }

        if !pair.ended && !mutual {
            let what = if pair.established { "was lost" } else { "was never established" };
            return Err(format!("{named}: trust {what}: {at_a:?} and {at_b:?}"));
        }

        let revoked = matches!(at_a, TrustState::RevokedByUs | TrustState::RevokedByPeer);
        if revoked && self.open_streams(ia, ib) > 0 {
            return Err(format!("{named}: a stream outlived the trust"));
        }

        // Only peers that trust each other have to be linked.
        if !mutual {
            return Ok(());
        }
        let Some(link) = self.linked_runs(a, b) else {
            return Err(format!("{named}: not linked"));
        };

        let proven = |run, peer| views.peers.get(&(run, peer)).is_some_and(|v| !v.links.is_empty());
        if !proven(a, ib) || !proven(b, ia) {
            return Err(format!("{named}: linked, but not proven on both sides"));
        }

        if self.could_punch(a, b) && !self.links[link.0].paths.direct {
            return Err(format!("{named}: relayed although a direct path is possible"));
        }
        Ok(())
    }

    fn strangers_stay_strangers(&self, views: &Views) -> Result<(), String> {
        let is_hostile =
            |peer| self.by_node.get(peer).is_some_and(|a| self.identities[a.0].hostile);
        for ((run, peer), view) in &views.peers {
            if is_hostile(peer) && view.trust.state != TrustState::None {
                let state = view.trust.state;
                return Err(format!("run {} has trust state {state:?} with the attacker", run.0));
            }
        }
        Ok(())
    }

    /// Waits until the world has been converged for a second and returns the time taken. Exceeding
    /// `bound` is a violation.
    pub fn require_convergence(&mut self, bound: Duration) -> Option<Duration> {
        let (start, step) = (self.now(), Duration::from_millis(500));
        let mut since = None;
        while self.findings().is_empty() {
            match (self.converged(), since) {
                (Ok(()), Some(since)) if self.now().since(since) >= step * 2 => {
                    return Some(since.since(start));
                }
                (Ok(()), _) => since = since.or(Some(self.now())),
                (Err(missing), _) => {
                    since = None;
                    if self.now().since(start) >= bound {
                        self.found(None, format!("not converged after {bound:?}: {missing}"));
                    }
                }
            }
            self.run_for(step);
        }
        None
    }

    /// Checks that up to `most` trusted pairs can ping each other.
    pub fn require_pings(&mut self, most: usize) {
        let lasting = |p: &Pair| !p.ended && self.reports_mutual(p.a, p.b);
        let pairs: Vec<_> = self.pairs.iter().copied().filter(lasting).collect();
        let timeout = Duration::from_secs(3);
        let mut asked = Vec::new();
        for pair in pairs.into_iter().take(most) {
            let (run, peer) = (self.active(pair.a), self.peer(pair.b));
            asked.push((run, self.command(run, Command::Ping { peer, timeout })));
        }
        self.run_until(timeout + Duration::from_millis(300), |mesh| {
            !asked.iter().any(|(run, request)| mesh.runs[run.0].waiting.contains_key(request))
        });
        for (run, request) in asked {
            let answered = self.runs[run.0].answered.get(&request);
            let answer = answered.map(|answered| answered.answer.clone());
            if !matches!(answer, Some(Ok(Answer::Pinged { .. }))) {
                self.found(run, format!("a trusted peer did not answer a ping: {answer:?}"));
            }
        }
    }
}
