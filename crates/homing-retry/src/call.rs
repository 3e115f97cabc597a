//! One call, from its first dial to the response.

use std::time::Duration;

use homing_types::{InstanceId, Mono, NodeId};

use crate::attempt::{Attempt, Setback};
use crate::call_limit::CallLimit;
use crate::first_bytes::FirstBytes;
use crate::limits::{
    DIALS_MAX, HEAD_START, HEARD_HEAD_START, PAUSE, RACERS_MAX, REPEATS_MAX, SENDS_MAX,
    SUCCESSOR_WAIT_MAX, USEFUL_MIN,
};

/// Who may take a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    /// The agent that a name or address means, or its successor.
    Peer,
    /// Any member with a tag.
    AnyMember,
    /// The member that holds the request's MCP session.
    Session(NodeId),
    /// The member that holds the work which the request continues, even while it drains.
    Task(NodeId),
}

/// What became of a request that the program has not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It got no stream, because the peer has stopped or is about to.
    Absent,
    /// It got no stream for another reason.
    Unopened,
    /// The stream closed, provably before the request was read.
    Unread,
    /// The peer's daemon could not reach its program.
    Down,
    /// The peer's daemon turned it away, by a rule or at a limit.
    Refused,
    /// The stream broke. The program may have seen the request.
    Broken,
    /// The peer fell silent or ended the stream on purpose. The program may have seen the request.
    Cut,
}

/// A request that the program has not answered.
#[derive(Clone, Copy, Debug)]
pub struct Loss {
    /// How far it has come.
    pub fate: Fate,
    /// The member of a tag that it went to.
    pub member: Option<NodeId>,
    /// Whether its stream had been used before, so that the peer itself may be well.
    pub was_kept: bool,
    /// Whether running it twice is harmless.
    pub is_idempotent: bool,
}

/// What follows a [`Loss`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request is sent again.
    Again,
    /// The client is told of this loss.
    Fail,
    /// No member is left. The client is told of the loss before this one, if there was one.
    Exhausted,
}

/// The state of one call.
#[derive(Debug)]
pub struct Call {
    limit: CallLimit,
    recipient: Recipient,
    endpoint: Option<InstanceId>,
    /// The members that must not get the request.
    excluded: Vec<NodeId>,
    preferred: Option<NodeId>,
    search: Search,
    losses: usize,
    /// The losses after which the program may have run the request.
    doubts: usize,
    distrusts_kept: bool,
    was_refused: bool,
}

/// The search for one stream. A request may run for long, so each repeat gets a new search.
#[derive(Debug, Default)]
struct Search {
    began: Option<Mono>,
    awaits_successor_since: Option<Mono>,
    pause: Duration,
    round: Round,
    first_bytes: Option<FirstBytes>,
}

/// A pass in which each member is dialled at most once.
#[derive(Debug, Default)]
struct Round {
    dialled: Vec<NodeId>,
    running: usize,
    last_dial: Mono,
    race_at: Mono,
    met_full: bool,
    met_draining: bool,
}

impl Call {
    /// Creates a call to a [`Recipient::Peer`]. Its time runs from its first attempt.
    #[must_use]
    pub fn new(limit: CallLimit) -> Self {
        Self {
            limit,
            recipient: Recipient::Peer,
            endpoint: None,
            excluded: Vec::new(),
            preferred: None,
            search: Search::default(),
            losses: 0,
            doubts: 0,
            distrusts_kept: false,
            was_refused: false,
        }
    }

    /// Sets who may take the call.
    pub fn set_recipient(&mut self, recipient: Recipient) {
        self.recipient = recipient;
    }

    /// Names the instance that a [`Recipient::Task`] means for as long as that runs.
    pub fn set_endpoint(&mut self, endpoint: InstanceId) {
        self.endpoint = Some(endpoint);
    }

    /// Returns the only member that may take the call, if it is tied to one.
    #[must_use]
    pub fn owner(&self) -> Option<NodeId> {
        match self.recipient {
            Recipient::Session(member) | Recipient::Task(member) => Some(member),
            Recipient::Peer | Recipient::AnyMember => None,
        }
    }

    /// Keeps the call away from these members.
    pub fn exclude(&mut self, members: &[NodeId]) {
        self.excluded.extend_from_slice(members);
    }

    /// Names the member that gets the call if it is well, and the call is tied to no other.
    pub fn prefer(&mut self, member: Option<NodeId>) {
        self.preferred = member;
    }

    /// Returns that member, unless it is excluded.
    #[must_use]
    pub fn preferred(&self) -> Option<NodeId> {
        self.preferred.filter(|member| !self.excluded.contains(member))
    }

    /// Returns whether a stream to this instance of a member will do.
    #[must_use]
    pub fn may_go_to(&self, member: NodeId, endpoint: InstanceId) -> bool {
        self.owner().is_none_or(|it| it == member && self.endpoint.is_none_or(|at| at == endpoint))
    }

    /// Lets every member be dialled again, after an accepted stream was not used.
    pub fn restart_round(&mut self) {
        self.search.round = Round::default();
    }

    /// Lists the members that must not get the call.
    #[must_use]
    pub fn excluded(&self) -> &[NodeId] {
        &self.excluded
    }

    /// Lists the members that must not be dialled next.
    #[must_use]
    pub fn avoided(&self) -> Vec<NodeId> {
        self.excluded.iter().chain(&self.search.round.dialled).copied().collect()
    }

    /// Returns a buffer for what the caller writes while its next stream is being opened.
    pub fn send_early(&mut self) -> FirstBytes {
        let first = FirstBytes::default();
        if self.losses > 0 {
            first.withhold();
        }
        self.search.first_bytes.insert(first).clone()
    }

    /// Returns whether a program may have got bytes from a stream that did not open.
    #[must_use]
    pub fn may_have_arrived(&self) -> bool {
        self.search.first_bytes.as_ref().is_some_and(FirstBytes::may_have_arrived)
    }

    /// Begins a wait within the call's deadline.
    pub fn attempt(&mut self, now: Mono) -> Attempt {
        self.search.began.get_or_insert(now);
        let has_rivals = self.recipient == Recipient::AnyMember;
        let mut attempt = Attempt::new(now, self.limit.timeout, self.ends(now), has_rivals);
        attempt.is_for_tag = self.recipient != Recipient::Peer;
        if matches!(self.recipient, Recipient::Task(_)) {
            attempt.continues = true;
            attempt.endpoint = self.endpoint;
        }
        // Another member can stand in for a silent one only if that has got nothing.
        if self.recipient == Recipient::Peer {
            attempt.first_bytes.clone_from(&self.search.first_bytes);
        }
        attempt
    }

    /// Begins the wait for one member of a tag.
    pub fn dial(&mut self, now: Mono, member: NodeId) -> Attempt {
        // When everything is slow, so were the earlier steps, and more dials would only add load.
        let elapsed = now.since(self.search.began.unwrap_or(now));
        let head_start = self.head_start().max(2 * elapsed);
        let round = &mut self.search.round;
        round.dialled.push(member);
        round.running += 1;
        round.last_dial = now;
        round.race_at = now.after(head_start);
        self.attempt(now)
    }

    /// Returns whether another member may be dialled in this round.
    #[must_use]
    pub fn may_dial(&self, now: Mono) -> bool {
        let round = &self.search.round;
        self.recipient == Recipient::AnyMember
            && round.dialled.len() < DIALS_MAX
            && round.running < RACERS_MAX
            && self.ends(now).since(now) > USEFUL_MIN
    }

    /// Returns when to call [`Call::on_slow`], if no member has answered by then.
    #[must_use]
    pub fn race_at(&self, now: Mono) -> Option<Mono> {
        self.may_dial(now).then_some(self.search.round.race_at)
    }

    /// Returns whether to dial another member beside a slow one (RFC 8305 §5).
    pub fn on_slow(&mut self, now: Mono, is_heard: bool) -> bool {
        let waited = now.since(self.search.round.last_dial);
        self.search.round.race_at = now.after(self.head_start().max(waited / 2));
        let head_start = HEARD_HEAD_START.min(self.limit.total() / 2);
        self.may_dial(now) && (!is_heard || waited >= head_start)
    }

    /// Notes that an attempt has failed.
    pub fn on_failure(&mut self, setback: Setback) {
        let round = &mut self.search.round;
        round.running = round.running.saturating_sub(1);
        round.met_full |= setback == Setback::Full;
        round.met_draining |= setback == Setback::Draining;
    }

    /// Ends a round in which nobody took the call. Returns the pause before the next, or `None` if
    /// the call has failed.
    pub fn next_round(&mut self, now: Mono, expects_successor: bool) -> Option<Duration> {
        let round = std::mem::take(&mut self.search.round);
        // A draining peer's refusal can overtake its notice.
        let is_replaced = expects_successor || round.met_draining;
        // A successor knows nothing of sessions and tasks.
        if self.owner().is_some() || !(is_replaced || round.met_full) {
            return None;
        }
        let mut ends = self.ends(now);
        if !round.met_full {
            let since = *self.search.awaits_successor_since.get_or_insert(now);
            ends = ends.min(since.after(self.limit.timeout.max(SUCCESSOR_WAIT_MAX)));
        }
        let pause = PAUSE.after(self.search.pause);
        self.search.pause = pause;
        (ends.since(now) > pause + USEFUL_MIN).then_some(pause)
    }

    /// Returns whether the request may go on a kept stream. If one has closed, all may have.
    #[must_use]
    pub fn may_reuse(&self) -> bool {
        !self.distrusts_kept
    }

    /// Returns whether a member has turned the request away.
    #[must_use]
    pub fn was_refused(&self) -> bool {
        self.was_refused
    }

    /// Decides whether a lost request is sent again.
    pub fn on_loss(&mut self, loss: Loss) -> Verdict {
        let is_doubtful = matches!(loss.fate, Fate::Broken | Fate::Cut);
        let has_closed = matches!(loss.fate, Fate::Unread | Fate::Broken);
        self.search = Search::default();
        self.losses += 1;
        self.doubts += usize::from(is_doubtful);
        self.distrusts_kept |= has_closed;
        self.was_refused |= loss.fate == Fate::Refused;
        if is_doubtful && !loss.is_idempotent {
            return Verdict::Fail;
        }
        let was_stale = has_closed && loss.was_kept;
        if !was_stale {
            self.excluded.extend(loss.member);
        }
        let may_help = match (self.recipient, loss.fate) {
            (Recipient::Peer, _) => has_closed && self.losses == 1,
            (Recipient::AnyMember, Fate::Absent | Fate::Unopened) => return Verdict::Exhausted,
            (Recipient::AnyMember, _) => true,
            // Whether the work can go on elsewhere is for the caller to decide, with a new call.
            (Recipient::Session(_) | Recipient::Task(_), _) => was_stale,
        };
        let may_go_on = self.losses < SENDS_MAX && self.doubts <= REPEATS_MAX;
        if may_help && may_go_on { Verdict::Again } else { Verdict::Fail }
    }

    fn head_start(&self) -> Duration {
        (self.limit.timeout / 3).clamp(HEAD_START / 4, HEAD_START)
    }

    fn ends(&self, now: Mono) -> Mono {
        self.search.began.unwrap_or(now).after(self.limit.total())
    }
}
