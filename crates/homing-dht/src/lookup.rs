//! The candidate list of an iterative lookup, sorted by distance. [`super::search`] sends the
//! requests.
//!
//! Each candidate belongs to the path that found it first, which keeps paths disjoint (S/Kademlia
//! §4.4). A lookup finishes when the k closest live candidates and the [`PATH_WIDTH`] closest of
//! each path have answered, so liars on one path cannot end the others.
//!
//! The [`GROUP_PER_LOOKUP`] closest candidates of each subnet are preferred, and the rest only fill
//! up to k. Referrals can cause at most that many unanswered requests to a subnet, plus one per
//! answer from it, so false referrals cannot flood a victim.

use std::time::Duration;

use homing_types::NodeId;

use super::contact::{Contact, Locator, id_prefix};
use super::limits::{CANDIDATES_MAX, CANDIDATES_PER_PATH, GROUP_PER_LOOKUP, K_MAX, PATH_WIDTH};
use super::subnets::SubnetCounts;

/// The state of the request to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Not asked yet.
    Fresh,
    /// The request is within its RTO.
    Asked,
    /// The RTO has passed, but a response may still arrive.
    Slow,
    /// A response has arrived.
    Answered,
    /// The request has failed.
    Failed,
}

/// How the subnet limits treat a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rank {
    /// Within its subnet's limit.
    Preferred,
    /// Over the limit, but needed to make up k candidates.
    Filler,
    /// Ignored unless other candidates fail.
    Reserve,
}

/// A node that a lookup may query.
#[derive(Clone, Debug)]
pub struct Candidate<P> {
    /// The node's ID and location.
    pub contact: Contact<P>,
    /// The state of the request to it.
    pub state: State,
    /// The hop count; 1 for contacts from the local table.
    pub depth: u8,
    /// The index of its disjoint path.
    pub path: u8,
    distance: u64,
    rtt: Option<Duration>,
    rank: Rank,
}

impl<P> Candidate<P> {
    fn is_live(&self) -> bool {
        !matches!(self.state, State::Failed | State::Slow) && self.rank != Rank::Reserve
    }

    /// Returns whether another node named this candidate and it has not answered yet.
    fn is_unverified(&self) -> bool {
        self.depth > 1 && self.state != State::Answered
    }
}

/// The parameters of a lookup.
#[derive(Clone, Copy, Debug)]
pub struct LookupParams {
    /// The number of closest nodes that must answer.
    pub k: usize,
    /// Requests in flight.
    pub alpha: usize,
    /// Requests in flight once the lookup stops making progress.
    pub alpha_last: usize,
    /// Disjoint paths.
    pub paths: usize,
    /// Whether subnet limits apply.
    pub caps: bool,
    /// The mean round-trip time, if latency should be weighed against distance.
    pub proximity: Option<Duration>,
}

/// The candidate list.
#[derive(Clone, Debug)]
pub struct Candidates<P> {
    me: NodeId,
    target: NodeId,
    shape: LookupParams,
    list: Vec<Candidate<P>>,
    improving: bool,
    /// Whether any subnet has exceeded its limit. If not, every candidate is preferred.
    skewed: bool,
}

impl<P: Locator> Candidates<P> {
    /// Creates a list from `start`, assigning contacts to paths round-robin.
    #[must_use]
    pub fn new(
        me: NodeId,
        target: NodeId,
        shape: LookupParams,
        start: impl Iterator<Item = (Contact<P>, Option<Duration>)>,
    ) -> Self {
        let mut list = Self { me, target, shape, list: Vec::new(), improving: true, skewed: false };
        for (i, (contact, rtt)) in start.enumerate() {
            let path = u8::try_from(i % shape.paths).expect("few paths");
            list.add(contact, rtt, 1, path);
        }
        list.rank();
        list
    }

    /// Adds contacts that another node named before the lookup began.
    pub(super) fn add_referrals(&mut self, contacts: Vec<Contact<P>>) {
        for contact in contacts {
            self.add(contact, None, 2, 0);
        }
        self.rank();
    }

    /// Returns all candidates, closest first.
    #[must_use]
    pub fn list(&self) -> &[Candidate<P>] {
        &self.list
    }

    fn find(&mut self, id: &NodeId) -> Option<&mut Candidate<P>> {
        let distance = id_prefix(id) ^ id_prefix(&self.target);
        let at = self.list.partition_point(|c| c.distance < distance);
        self.list[at..].iter_mut().find(|c| c.contact.id == *id)
    }

    /// Adds a candidate. Returns `false` for a duplicate or the local node.
    fn add(&mut self, contact: Contact<P>, rtt: Option<Duration>, depth: u8, path: u8) -> bool {
        let distance = id_prefix(&contact.id) ^ id_prefix(&self.target);
        let at = self.list.partition_point(|c| c.distance < distance);
        let same = |c: &Candidate<P>| c.contact.id == contact.id;
        let known = self.list[at..].iter().take_while(|c| c.distance == distance).any(same);
        if known || contact.id == self.me {
            return false;
        }
        self.skewed = self.skewed || self.exceeds_subnet_limit(&contact);
        let (state, rank) = (State::Fresh, Rank::Preferred);
        self.list.insert(at, Candidate { contact, state, depth, path, distance, rtt, rank });
        true
    }

    fn exceeds_subnet_limit(&self, contact: &Contact<P>) -> bool {
        let Some(group) = contact.place.group().filter(|_| self.shape.caps) else { return false };
        let same = |c: &&Candidate<P>| c.contact.place.group() == Some(group);
        self.list.iter().filter(same).count() >= GROUP_PER_LOOKUP
    }

    /// Applies the subnet limits after the list has changed.
    fn rank(&mut self) {
        if !self.skewed {
            return;
        }

        let subnet = |candidate: &Candidate<P>| candidate.contact.place.group();
        let asked = || self.list.iter().filter(|c| c.state != State::Fresh);
        let answers: SubnetCounts =
            asked().filter(|c| c.state == State::Answered).map(subnet).collect();
        let mut unanswered: SubnetCounts =
            asked().filter(|c| c.is_unverified()).map(subnet).collect();

        // Referrals to a subnet are followed only as far as it answers, so that false ones cannot
        // flood a victim.
        let (mut usable, mut free) = (SubnetCounts::default(), self.shape.k);
        for candidate in &mut self.list {
            let subnet = subnet(candidate);
            let excluded = match candidate.state {
                State::Failed | State::Slow => true,
                State::Fresh if candidate.is_unverified() => {
                    unanswered.add(subnet) > GROUP_PER_LOOKUP + answers.count(subnet)
                }
                _ => false,
            };
            candidate.rank = if excluded {
                Rank::Reserve
            } else if usable.add(subnet) > GROUP_PER_LOOKUP {
                Rank::Filler
            } else {
                free = free.saturating_sub(1);
                Rank::Preferred
            };
        }

        // A crowded subnet gets only the places that the others leave free.
        for unneeded in self.list.iter_mut().filter(|c| c.rank == Rank::Filler).skip(free) {
            unneeded.rank = Rank::Reserve;
        }
    }

    /// Records a response and adds its contacts, ignoring those that are too far away to matter.
    pub fn on_answer(&mut self, from: &NodeId, contacts: Vec<Contact<P>>) {
        let Some(candidate) = self.find(from) else { return };
        candidate.state = State::Answered;
        let (depth, path) = (candidate.depth.saturating_add(1), candidate.path);
        let bound = self.reach(path);
        let mut improved = false;
        for contact in contacts {
            let distance = id_prefix(&contact.id) ^ id_prefix(&self.target);
            if distance < bound {
                improved |= self.add(contact, None, depth, path);
            }
        }
        self.rank();
        let nearest = self.live(path).next().map(|c| c.state);
        self.improving = improved || nearest != Some(State::Answered);
        self.truncate();
    }

    /// Returns the distance of a path's k-th preferred candidate.
    fn reach(&self, path: u8) -> u64 {
        let mut preferred = self.live(path).filter(|c| c.rank == Rank::Preferred);
        preferred.nth(self.shape.k - 1).map_or(u64::MAX, |c| c.distance)
    }

    fn live(&self, path: u8) -> impl Iterator<Item = &Candidate<P>> {
        self.list.iter().filter(move |c| c.path == path && c.is_live())
    }

    /// Returns how many of a path's closest live candidates must answer.
    fn width(&self) -> usize {
        if self.shape.paths == 1 { self.shape.k } else { PATH_WIDTH }
    }

    fn truncate(&mut self) {
        let wide = CANDIDATES_MAX.max(3 * self.shape.k.min(K_MAX)).max(self.shape.k);
        let max = wide + (self.shape.paths - 1) * CANDIDATES_PER_PATH;
        while self.list.len() > max {
            let fresh = |c: &Candidate<P>| c.state == State::Fresh;
            let reserve = self.list.iter().rposition(|c| fresh(c) && c.rank == Rank::Reserve);
            let last = reserve.or_else(|| self.list.iter().rposition(fresh));
            let Some(last) = last else { return };
            self.list.remove(last);
        }
    }

    /// Updates the state of the request to `id`.
    pub fn mark(&mut self, id: &NodeId, state: State) {
        if let Some(candidate) = self.find(id) {
            candidate.state = state;
            self.rank();
        }
    }

    /// Returns the next contact to query, if any, and marks it as asked.
    pub fn ask_next(&mut self) -> Option<Contact<P>> {
        let paths = u8::try_from(self.shape.paths).expect("few paths");
        let at = (0..paths).find_map(|path| self.next_on(path))?;
        self.list[at].state = State::Asked;
        Some(self.list[at].contact.clone())
    }

    fn next_on(&self, path: u8) -> Option<usize> {
        let places = match (self.shape.paths, self.improving) {
            (1, true) => self.shape.alpha,
            (1, false) => self.shape.alpha_last,
            (_, true) => 1,
            (_, false) => self.shape.alpha,
        };

        let (mut live, mut of_path, mut in_flight) = (0, 0, 0);
        let mut best: Option<(i64, usize)> = None;
        for (at, candidate) in self.list.iter().enumerate().filter(|(_, c)| c.is_live()) {
            // A candidate beyond both limits need not answer for the lookup to finish.
            if live >= self.shape.k && of_path >= self.width() {
                break;
            }
            live += 1;
            if candidate.path != path {
                continue;
            }
            of_path += 1;
            match candidate.state {
                State::Asked => in_flight += 1,
                State::Fresh => {
                    let cost = self.cost(candidate);
                    if best.is_none_or(|(least, _)| cost < least) {
                        best = Some((cost, at));
                    }
                }
                _ => {}
            }
        }

        if in_flight >= places {
            return None;
        }
        best.map(|(_, at)| at)
    }

    /// Scores a candidate by its round-trip time minus the time its closeness saves. A hop covers
    /// about log2 k bits, so each bit is worth that fraction of a mean round trip.
    fn cost(&self, candidate: &Candidate<P>) -> i64 {
        let Some(mean) = self.shape.proximity else { return 0 };
        let micros = |d: Duration| i64::try_from(d.as_micros()).unwrap_or(i64::MAX / 1_024);
        let bit = micros(mean) * 2 / 9;
        micros(candidate.rtt.unwrap_or(mean)) - bit * i64::from(candidate.distance.leading_zeros())
    }

    /// Returns whether all required candidates have answered.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        let answered = |c: &Candidate<P>| c.state == State::Answered;
        let paths = if self.shape.paths == 1 { 0 } else { self.shape.paths };
        let paths = u8::try_from(paths).expect("few paths");
        self.list.iter().filter(|c| c.is_live()).take(self.shape.k).all(answered)
            && (0..paths).all(|p| self.live(p).take(PATH_WIDTH).all(answered))
    }

    /// Returns the candidates that answered and pass the subnet limits, closest first.
    pub fn answered(&self) -> impl Iterator<Item = &Candidate<P>> {
        self.list.iter().filter(|c| c.state == State::Answered && c.is_live())
    }

    /// Returns the candidate with this ID.
    #[must_use]
    pub fn get(&self, id: &NodeId) -> Option<&Candidate<P>> {
        self.list.iter().find(|c| c.contact.id == *id)
    }
}
