//! Decides whether a peer may get this agent's copy of what another agent has published.
//!
//! The answer is the one that the publisher would give: its [`Audience`] stands for its statements
//! and its requirement, and the policy is asked about a call to the publisher. The peer shows its
//! evidence to this agent.

use homing_types::attestation::Requirement;
use homing_types::permit::Permit;
use homing_types::statement::{Deference, SignedStatement};
use homing_types::{NodeId, Now, Service};

use super::{Access, GRANT_RULE, built_in, permits};
use crate::agent::Agent;
use crate::io::EvidenceStatus;
use crate::io::audience::{Audience, Listed, Right, Terms, pseudonym};
use crate::restrictions::Restrictions;

/// What a holder knows of a publisher.
#[derive(Clone, Debug)]
pub struct Publisher {
    /// Its node ID.
    pub id: NodeId,
    /// Its latest audience. Content that version 0.3.0 stored has none, so only the policy applies.
    pub audience: Option<Audience>,
    /// Whether it has a handshake with the holder, so that it need never have been a member.
    pub is_paired: bool,
}

/// Whether a copy may be passed on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Passage {
    /// The publisher would serve the peer.
    Allowed,
    /// It would, if the peer met all these requirements.
    NeedsEvidence(Vec<Requirement>, EvidenceStatus),
    /// This rule of a policy denies it.
    Denied(String),
    /// The publisher has not given the peer access, or has ended it.
    NotGranted,
}

impl Audience {
    /// Returns who may get an agent's own content. That is `last` if nothing has changed.
    #[must_use]
    pub fn of(agent: &Agent, now: Now, last: Option<&Self>) -> Self {
        let state = &agent.state;
        let pairs = state.statements.trust.iter();
        let peers = pairs.filter_map(|(peer, _)| state.access(now, peer).listing()).collect();
        Self::sign(now.wall, &state.key, state.access(now, state.me).own_terms(peers), last)
    }
}

impl Publisher {
    /// Describes the publisher of a copy that `holder` has.
    #[must_use]
    pub fn new(holder: &Agent, id: NodeId, audience: Option<Audience>) -> Self {
        Self { id, audience, is_paired: holder.state.statements.trust.pair(id).is_some() }
    }
}

impl Access<'_> {
    /// Decides on a copy. A peer that is one of its keepers gets what the publisher could hand it.
    #[must_use]
    pub fn copy_of(&self, publisher: &Publisher, is_keeper: bool) -> Passage {
        if self.peer == publisher.id {
            return Passage::Allowed;
        }

        let terms = publisher.audience.as_ref().map(Audience::terms);
        let (right, mut required) = self.right_under(publisher.id, terms);
        let places = match terms {
            Some(terms) => Some(terms.places.as_slice()),
            None if publisher.is_paired => Some(Default::default()),
            None => None,
        };
        let content = built_in(Service::CONTENT);
        let all = self.fleets.copy_verdicts(self.now, self.peer, (publisher.id, places), &content);

        match right {
            Right::Refused => return Passage::NotGranted,
            _ if is_keeper && all.iter().any(|verdict| verdict.may_keep) => {
                return self.given(required);
            }
            Right::Granted => {}
            Right::UntilJoin if all.is_empty() => {}
            _ if all.is_empty() => return Passage::NotGranted,
            _ => {
                let rules: Vec<_> =
                    all.into_iter().map(|verdict| (verdict.fleet, verdict.reading)).collect();
                let best = self.best_rule(&rules);
                let permit = permits::of_fleets(best, &rules);
                if !permit.is_open() {
                    let clause = permit.against_bytes().unwrap_or(permit.for_stream());
                    return Passage::Denied(clause.rule.clone());
                }
                required.extend(best.1.requirement.clone());
            }
        }

        required.extend(terms.into_iter().flat_map(|terms| terms.requirements.clone()));
        self.given(required)
    }

    /// Returns what the publisher's statements give the peer, and what its grant requires.
    fn right_under(&self, publisher: NodeId, terms: Option<&Terms>) -> (Right, Vec<Requirement>) {
        let marks = terms.map(|it| Restrictions::new(publisher, &it.lost, self.now.wall));
        if marks.is_some_and(|it| it.has_lost_peer(self.peer)) {
            return (Right::Refused, Vec::new());
        }
        let wanted = pseudonym(publisher, self.peer);
        match terms.and_then(|terms| terms.peers.iter().find(|it| it.peer == wanted)) {
            Some(it) if it.until.is_none_or(|end| end > self.now.wall) => {
                (it.right, Vec::from_iter(it.requirement.clone()))
            }
            None if terms.is_none_or(|it| !it.only_listed) => (Right::WithinPolicy, Vec::new()),
            _ => (Right::Refused, Vec::new()),
        }
    }

    fn given(&self, required: Vec<Requirement>) -> Passage {
        match self.judge_all(&required) {
            EvidenceStatus::Verified => Passage::Allowed,
            status => Passage::NeedsEvidence(required, status),
        }
    }

    /// Returns the first objection to the peer's evidence.
    pub(crate) fn judge_all(&self, required: &[Requirement]) -> EvidenceStatus {
        let mut statuses = required.iter().map(|it| self.judge(it));
        statuses.find(|it| *it != EvidenceStatus::Verified).unwrap_or(EvidenceStatus::Verified)
    }

    /// Completes this agent's audience. While its requirements are unknown, that admits nobody.
    pub(super) fn own_terms(&self, mut peers: Vec<Listed>) -> Terms {
        let content = built_in(Service::CONTENT);
        let evidence = Self { pair: None, report: None, ..*self }.evidence_for(&content, &[]);
        let only_listed = matches!(evidence.status, EvidenceStatus::Rejected(_));
        if only_listed {
            peers.clear();
        }
        let places = self.fleets.own_places(&content);
        let lost = self.restrictions.lost_peers();
        Terms { places, peers, only_listed, requirements: evidence.by_service, lost }
    }

    /// Describes the peer for this agent's audience, unless the policy alone decides on it.
    pub(super) fn listing(&self) -> Option<Listed> {
        let content = built_in(Service::CONTENT);
        let required = self.pair?.required.clone().transpose();
        let whole = Permit::whole(true, GRANT_RULE);
        let is_covered = self.within_grant(whole, self.ours(), &content, &[]).is_open()
            && self.deciding_scope(self.ours(), &content).is_none_or(|it| it.admits(&content));
        let right = if self.is_excluded() || !is_covered || required.is_err() {
            // A share of something else must not bar its borrower from copies once that is a member.
            if self.ours().is_some_and(SignedStatement::is_share) {
                return None;
            }
            Right::Refused
        } else if !self.is_full(self.ours()) {
            Right::WithinPolicy
        } else if self.ours()?.deference() == Some(Deference::OnJoin) {
            Right::UntilJoin
        } else {
            Right::Granted
        };
        let both = self.ours().zip(self.theirs()).filter(|_| right != Right::Refused);
        let until = both.and_then(|(a, b)| a.end_of(&content).into_iter().chain(b.expires).min());
        let requirement = required.ok().flatten().filter(|_| right != Right::Refused);
        let matters = right != Right::WithinPolicy || until.is_some() || requirement.is_some();
        matters.then(|| Listed { peer: pseudonym(self.me, self.peer), right, until, requirement })
    }
}
