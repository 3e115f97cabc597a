//! One history across moves: copies of logs at keepers, and the link from a new log to the last.
//!
//! `upload` is the owner's side and `keeper` the other. `recall` gets copies back, for a new host
//! or an administrator, and `gather` collects a history for a user. Nothing here runs while the log
//! and the links are unchanged, and nothing holds up the agent.

pub mod exchange;
pub mod gather;
mod keeper;
mod recall;
mod upload;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use homing_audit_log::{Copies, Reader};
use homing_call_log::CallLog;
use homing_control::agent::{AgentHandle, blocking};
use homing_core::audit::history::wire::Holdings;
use homing_core::audit::history::{Link, Mark};
use homing_core::audit::{Checkpoint, begun};
use homing_home::config::{AuditSettings, Keeper, Settings};
use homing_home::health::Health;
use homing_home::home::Home;
use homing_types::fleet::{FleetId, Ledger};
use homing_types::{IdentityKey, NodeId, Wall};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use self::exchange::Exchange;
use super::appointees::Appointees;
use super::{AuditLog, Recall, member_witnesses};

/// How long a new log waits for an answer before it writes its first entry.
const FIRST_ENTRY_WAIT: Duration = Duration::from_secs(3);
/// The time allowed for linking to a keeper.
const REACH_TIMEOUT: Duration = Duration::from_secs(4);
/// How soon a new link is noticed while one is expected.
const LINK_POLL: Duration = Duration::from_millis(100);
/// A new log asks every witness that links within this time.
const WITNESS_SEARCH_MIN: Duration = Duration::from_secs(10);
/// Until one of them knows a log, it goes on for this long, looking less and less often.
const WITNESS_SEARCH_MAX: Duration = Duration::from_secs(3_600);
/// The time allowed for a witness's answer.
const WITNESS_TIMEOUT: Duration = Duration::from_secs(1);
/// The witnesses that are asked at once.
const WITNESSES_ASKED_MAX: usize = 16;

/// How often, and how many times, a new host looks for a sign of life from the one before.
const TAKEOVER_POLL: Duration = Duration::from_millis(250);
const TAKEOVER_POLLS_MAX: u32 = 240;

/// Checks a peer's proof that it has a key that administers a fleet.
pub type KeyCheck = fn(Wall, &Ledger, NodeId, &str) -> bool;

/// Both sides of keeping logs, for one node.
pub struct History {
    /// Carries requests and replies between agents and keepers.
    pub exchange: Arc<Exchange>,
    agent: AgentHandle,
    appointees: Arc<Appointees>,
    health: Arc<Health>,
    config: AuditSettings,
    /// The carried fleets whose members it serves; empty for all.
    fleets: Vec<FleetId>,
    key: IdentityKey,
    home: Home,
    /// Weak, so that the log closes when the node stops.
    audit: Weak<AuditLog>,
    copies: Arc<Mutex<Copies>>,
    /// Whether a relay looks after a fleet of this agent, which has no keepers of its own.
    is_in_custody: AtomicBool,
    /// For each keeper that has been tried, the entries that it has or why it is behind.
    progress: watch::Sender<BTreeMap<String, Result<u64, String>>>,
    /// Ends the pauses between uploads when somebody waits for them.
    hurry: watch::Sender<()>,
    recall: watch::Sender<Recall>,
    /// Ends the pause between two searches for earlier logs.
    recall_now: Notify,
    is_administrator: KeyCheck,
}

impl History {
    /// Starts answering other agents, and uploading to this agent's keepers.
    pub fn start(
        settings: &Settings,
        home: &Home,
        audit: &Arc<AuditLog>,
        calls: &Arc<CallLog>,
        agent: &AgentHandle,
        is_administrator: KeyCheck,
    ) -> Arc<Self> {
        let (exchange, requests) = Exchange::new(agent.clone());
        let history = Arc::new(Self {
            exchange: Arc::new(exchange),
            agent: agent.clone(),
            appointees: Arc::new(Appointees::load(home, &settings.audit, agent)),
            health: audit.backlog.health.clone(),
            key: audit.identity.clone(),
            home: home.clone(),
            audit: Arc::downgrade(audit),
            copies: Arc::new(Mutex::new(Copies::new(home.audit_copies(), settings.audit.quota))),
            is_in_custody: AtomicBool::new(false),
            progress: watch::Sender::default(),
            hurry: watch::Sender::default(),
            recall: audit.recall.clone(),
            recall_now: Notify::new(),
            is_administrator,
            config: settings.audit.clone(),
            fleets: settings.relay.fleets.clone(),
        });

        agent.spawn(history.clone().serve(requests));
        member_witnesses::spawn(audit, agent, &history.appointees, &history.config.witnesses);

        if !history.config.keepers.is_empty() || history.config.follows_fleet {
            agent.spawn(history.clone().upload(audit.head()));
            let (calls, history) = (calls.clone(), history.clone());
            agent.before_stop(async move {
                if !history.keepers().is_empty() {
                    // The stop counts only as the last entry.
                    calls.seal_last().await;
                    history.close().await;
                }
            });
        }

        history
    }

    /// Lists the keepers in the settings, or else the relay that looks after a fleet of this agent.
    fn keepers(&self) -> Vec<Keeper> {
        if self.is_in_custody.load(Ordering::Relaxed) {
            return vec![Keeper::relay()];
        }
        self.config.keepers.clone()
    }

    /// Finds a linked relay that looks after a fleet of this agent.
    async fn custodian(&self) -> Option<NodeId> {
        self.agent.query(|agent| agent.fleet_state().log_keeper()).await.ok()?
    }

    /// Looks for the previous log of a new one. The keepers' uploads report what they find.
    pub fn find_previous(self: &Arc<Self>) {
        if !self.audit.upgrade().is_some_and(|audit| audit.is_new()) {
            return;
        }
        let history = self.clone();
        self.agent.spawn(async move {
            let give_up = async {
                sleep(FIRST_ENTRY_WAIT).await;
                history.link(Link::Unanswered);
            };
            tokio::join!(give_up, history.ask_witnesses(), history.note_takeover());
        });
    }

    /// An instance that has been taken over has no links left, so only its successor can log that.
    async fn note_takeover(&self) {
        for _ in 0..TAKEOVER_POLLS_MAX {
            sleep(TAKEOVER_POLL).await;
            if let Ok(Some(instance)) = self.agent.query(homing_core::Agent::taken_over).await
                && let Some(audit) = self.audit.upgrade()
                && audit.record_takeover(self.agent.now().wall, instance)
            {
                return;
            }
        }
    }

    async fn ask_witnesses(&self) {
        // A keeper's checkpoint is usually newer, so it gets the first word.
        let mut pause = if self.config.keepers.is_empty() { LINK_POLL } else { FIRST_ENTRY_WAIT };
        let (mut waited, mut limit, mut asked) =
            (Duration::ZERO, WITNESS_SEARCH_MAX, BTreeSet::new());
        while waited < limit {
            sleep(pause).await;
            waited += pause;
            pause += pause / 4;
            let new = self.witnesses().await.into_iter().filter(|peer| asked.insert(*peer));
            let new: Vec<NodeId> = new.take(WITNESSES_ASKED_MAX).collect();
            let found = self.holdings_of(new).await;
            let links = found.iter().filter_map(|(_, holdings)| self.previous_in(holdings));
            if let Some(link) = links.max() {
                self.link(link);
                limit = WITNESS_SEARCH_MIN;
            }
        }
    }

    async fn witnesses(&self) -> Vec<NodeId> {
        self.agent.query(|agent| agent.witnesses()).await.unwrap_or_default()
    }

    /// Asks witnesses what they hold, and leaves out those that do not answer.
    async fn holdings_of(&self, witnesses: Vec<NodeId>) -> Vec<(NodeId, Holdings)> {
        let asking = witnesses.iter().map(|peer| self.exchange.list(*peer, WITNESS_TIMEOUT));
        let answers = join_all(asking).await;
        witnesses.into_iter().zip(answers).filter_map(|(id, list)| Some((id, list.ok()?))).collect()
    }

    /// Returns the link to the latest checkpoint before this run's log.
    fn previous_in(&self, holdings: &Holdings) -> Option<Link> {
        let (audit, own) = (self.audit.upgrade()?, self.own_log()?);
        let known = holdings.kept.iter().chain(&holdings.witnessed);
        let known = known.filter_map(|log| audit.continuable(log));
        known.filter(|previous| previous.begun < own).max().map(Link::Continues)
    }

    /// Returns when this run's log was begun, once it is open.
    fn own_log(&self) -> Option<Wall> {
        begun(&self.own_head()?.origin)
    }

    fn own_head(&self) -> Option<Checkpoint> {
        let head = self.audit.upgrade()?.head.borrow().clone()?;
        Checkpoint::parse(&head.text).ok()
    }

    fn link(&self, link: Link) {
        if let Some(audit) = self.audit.upgrade() {
            audit.link(self.agent.now().wall, link);
        }
    }

    /// Tells the log which link it already has, so that a restart does not repeat it.
    async fn restore_link(&self) {
        let dir = self.home.audit();
        let marks = blocking(move || Reader::open(&dir)?.links()).await;
        if let (Ok(Ok(marks)), Some(audit)) = (marks, self.audit.upgrade()) {
            audit.restore_link(marks.iter().filter_map(Mark::link).max());
        }
    }

    /// Links to a keeper. A name must belong to a seed or a trusted peer, since anyone can claim one.
    async fn reach(&self, keeper: &Keeper) -> Result<NodeId, String> {
        if self.config.follows_fleet {
            return self.custodian().await.ok_or("no relay that the fleet trusts is linked".into());
        }
        if let Some(seed) = self.linked_seed(keeper).await {
            return Ok(seed);
        }
        let seed = async {
            loop {
                sleep(LINK_POLL).await;
                if let Some(seed) = self.linked_seed(keeper).await {
                    return seed;
                }
            }
        };
        tokio::select! {
            seed = seed => Ok(seed),
            trusted = self.connect(keeper) => trusted,
        }
    }

    async fn linked_seed(&self, keeper: &Keeper) -> Option<NodeId> {
        let (now, name) = (self.agent.now(), keeper.peer.clone());
        let seed = self.agent.query(move |it| it.linked_seed(now, name.as_ref())).await.ok()??;
        match &keeper.peer {
            Some(name) if self.appointees.means_another(name, seed).await => None,
            _ => Some(seed),
        }
    }

    async fn connect(&self, keeper: &Keeper) -> Result<NodeId, String> {
        let Some(peer) = keeper.peer.clone() else {
            sleep(REACH_TIMEOUT).await;
            return Err("this agent is not linked to any relay".into());
        };
        let linked = self.appointees.link(&peer, REACH_TIMEOUT).await.map_err(|it| it.message)?;
        linked.ok_or_else(|| format!("{} is this agent itself", keeper.name))
    }
}
