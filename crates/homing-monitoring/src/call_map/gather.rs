//! Asks other agents for their summaries, only while someone asks for the map.
//!
//! A *round* asks each member once, in the background. Requests share it until it has ended and a
//! pause has passed. A new round starts from the answers of the one before.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use homing_api::call_map::{CallMap, MapAgent, MapShare, MissingSummary};
use homing_streams::dialer::Dialer;
use homing_streams::reports;
use homing_types::fleet::FleetId;
use homing_types::{Mono, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

use super::limits::{
    CACHE_AGE_MAX, CACHED_MAX, FETCHES_MAX, GATHERED_ROWS_MAX, MEMBERS_MAX, PAUSE_PER_MEMBER,
    QUICK_PAUSE_PER_MEMBER, QUICK_WAIT_MAX, ROWS_MAX, WAIT_MAX,
};
use super::merge::Edges;
use super::summary::Row;
use super::{OwnSummary, PATH, shares};

/// Whom a map is about.
pub struct Plan {
    /// This agent and the others.
    pub members: Vec<Member>,
    /// The proof that this agent holds a key of the fleet.
    pub proof: Option<String>,
}

/// A fleet member whose calls belong on the map.
pub struct Member {
    /// The entry that represents the member on the map.
    pub agent: MapAgent,
    /// Why it is not asked: `offline` or `denied`.
    pub obstacle: Option<&'static str>,
}

/// A member's rows, or the reason why there are none.
type Answer = Result<Arc<[Row]>, &'static str>;
type Topic = (Option<FleetId>, Duration);

struct Round {
    topic: Topic,
    plan: Plan,
    answers: Mutex<BTreeMap<NodeId, Answer>>,
    /// When the next round may start; `None` while this one runs.
    next_at: watch::Sender<Option<Mono>>,
}

/// Builds maps.
pub struct Gatherer {
    /// The source of the summary of this agent's own calls.
    pub own: OwnSummary,
    rounds: Arc<Mutex<Vec<Arc<Round>>>>,
    /// Held while a round is being prepared, so that simultaneous requests share it.
    starting: tokio::sync::Mutex<()>,
    fetches: Arc<Semaphore>,
}

impl Gatherer {
    /// Starts the summary of this agent's calls and returns a gatherer with no rounds yet.
    pub fn start(dialer: &Dialer) -> Self {
        Self {
            own: OwnSummary::start(dialer),
            rounds: Arc::default(),
            starting: tokio::sync::Mutex::new(()),
            fetches: Arc::new(Semaphore::new(FETCHES_MAX)),
        }
    }

    /// Returns the map, and runs `plan` if a new round is due.
    pub async fn map<E>(
        &self,
        fleet: Option<FleetId>,
        window: Duration,
        is_quick: bool,
        plan: impl Future<Output = Result<Plan, E>>,
    ) -> Result<CallMap, E> {
        let starting = self.starting.lock().await;
        let last = self.rounds.lock().iter().find(|round| round.topic == (fleet, window)).cloned();
        let now = self.own.dialer.agent.clock.mono();
        let round = match last {
            Some(round) if round.is_current(now, is_quick) => round,
            last => self.begin((fleet, window), plan.await?, last),
        };
        drop(starting);
        let mut next_at = round.next_at.subscribe();
        let ended = async { next_at.wait_for(Option::is_some).await.is_ok() };
        let _ = tokio::time::timeout(if is_quick { QUICK_WAIT_MAX } else { WAIT_MAX }, ended).await;
        let handle = &self.own.dialer.agent;
        let now = handle.now();
        let lent = handle.query(move |agent| shares(agent, now, agent.node_id())).await;
        Ok(self.merge(&round, lent.unwrap_or_default().into()))
    }

    fn begin(&self, topic: Topic, plan: Plan, last: Option<Arc<Round>>) -> Arc<Round> {
        let dialer = self.own.dialer.clone();
        let me = dialer.agent.node_id;
        let asked = plan.members.iter().filter(|member| member.obstacle.is_none());
        let asked = asked.map(|member| member.agent.node_id).filter(|peer| *peer != me);
        let asked: Vec<_> = asked.take(MEMBERS_MAX).collect();

        // The earlier answers stand until new ones arrive, so that the map is not empty meanwhile.
        let mut answers = last.map_or_default(|last| last.answers.lock().clone());
        answers.retain(|peer, _| asked.contains(peer));
        let (answers, next_at) = (Mutex::new(answers), watch::Sender::new(None));
        let round = Arc::new(Round { topic, plan, answers, next_at });

        let mut rounds = self.rounds.lock();
        rounds.retain(|other| other.topic != topic);
        rounds.insert(0, round.clone());
        rounds.truncate(CACHED_MAX);
        drop(rounds);

        let (rounds, fetches, running) = (self.rounds.clone(), self.fetches.clone(), round.clone());
        self.own.dialer.agent.spawn(async move {
            join_all(asked.iter().map(|peer| running.ask(&dialer, &fetches, *peer))).await;

            // The pause grows with the number of members, which bounds the rate of requests.
            let pause = PAUSE_PER_MEMBER * asked.len() as u32;
            running.next_at.send_replace(Some(dialer.agent.clock.mono().after(pause)));

            // A weak reference lets a round that is replaced be freed during the sleep.
            let ended = Arc::downgrade(&running);
            drop(running);
            tokio::time::sleep(pause + CACHE_AGE_MAX).await;
            rounds.lock().retain(|round| !ended.ptr_eq(&Arc::downgrade(round)));
        });
        round
    }

    fn merge(&self, round: &Round, own_shares: Arc<[Row]>) -> CallMap {
        let (me, window) = (self.own.dialer.agent.node_id, round.topic.1);
        let (mut map, mut edges) = (CallMap::default(), Edges::default());
        (map.window_s, map.answered) = (window.as_secs(), 1);
        edges.add(me, &self.own.rows(window));

        let answers = round.answers.lock().clone();
        for Member { agent, obstacle } in
            round.plan.members.iter().filter(|member| member.agent.node_id != me)
        {
            let unasked = Err(obstacle.unwrap_or("not_asked"));
            match answers.get(&agent.node_id).cloned().unwrap_or(unasked) {
                Ok(rows) => {
                    edges.add(agent.node_id, &rows);
                    map.answered += 1;
                }
                Err(reason) => {
                    map.missing
                        .push(MissingSummary { agent: agent.clone(), reason: reason.into() });
                }
            }
        }

        let known = round.plan.members.iter().map(|member| (member.agent.node_id, &member.agent));
        let known: BTreeMap<_, _> = known.collect();
        let describe = |node_id| match known.get(&node_id) {
            Some(agent) => MapAgent::clone(agent),
            None => MapAgent { node_id, name: None, tags: Vec::new() },
        };
        edges.finish(&mut map, describe);

        // Only the lender reports a share, so there are no two views to merge.
        let reports = answers.iter().filter_map(|(member, it)| Some((*member, it.as_ref().ok()?)));
        for (lender, rows) in reports.chain([(me, &own_shares)]) {
            map.shares.extend(rows.iter().filter_map(|row| {
                let expires = row.share?.expires;
                let service = row.service.to_string();
                Some(MapShare::new(describe(lender), describe(row.peer), service, expires))
            }));
        }

        map.truncated |= row_count(&answers) >= GATHERED_ROWS_MAX;
        map
    }
}

impl Round {
    fn is_current(&self, now: Mono, is_quick: bool) -> bool {
        let members = if is_quick { self.answers.lock().len() as u32 } else { 0 };
        self.next_at.borrow().is_none_or(|at| now < at.after(QUICK_PAUSE_PER_MEMBER * members))
    }

    async fn ask(&self, dialer: &Dialer, fetches: &Semaphore, peer: NodeId) {
        let _turn = fetches.acquire().await;
        let proof = self.plan.proof.as_deref().unwrap_or_default();
        let path = format!("{PATH}{}/{proof}", self.topic.1.as_secs());
        let reply =
            async { reports::fetch::<Vec<Row>>(dialer.open_card(peer).await?, &path).await };
        let reply = Box::pin(reply).await;

        // The peer's earlier rows are removed first, so that they do not count against its new
        // ones.
        let mut answers = self.answers.lock();
        answers.remove(&peer);
        let answer = match reply {
            Ok(Some(mut rows)) => {
                // A peer chooses what it sends, so its rows and tools share a limit with all
                // others.
                let room = GATHERED_ROWS_MAX.saturating_sub(row_count(&answers));
                rows.truncate(room.min(ROWS_MAX));
                let mut room = (room - rows.len()).min(ROWS_MAX);
                for row in &mut rows {
                    row.tools.truncate(room);
                    row.tools.shrink_to_fit();
                    room -= row.tools.len();
                    row.make_plain();
                }
                Ok(rows.into())
            }
            Ok(None) => Err("denied"),
            Err(error) if error.code.denies_access() => Err("denied"),
            Err(_) => Err("offline"),
        };
        answers.insert(peer, answer);
    }
}

fn row_count(answers: &BTreeMap<NodeId, Answer>) -> usize {
    answers.values().flatten().flat_map(|rows| rows.iter()).map(|row| 1 + row.tools.len()).sum()
}
