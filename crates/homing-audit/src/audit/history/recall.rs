//! Gets copies back from log keepers: an agent's earlier logs, or a member's for its administrator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_audit_log::limits::LOG_BYTES_MAX;
use homing_audit_log::{recalled_size, store_recalled};
use homing_control::agent::blocking;
use homing_core::Agent;
use homing_core::audit::history::wire::{Refusal, Reply, Request, Upload, Warrant};
use homing_core::audit::{Checkpoint, Fact, SignedNote, begun, epoch_of};
use homing_types::backoff::Backoff;
use homing_types::fleet::FleetId;
use homing_types::{NodeId, Wall};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::exchange::objection;
use super::upload::REPLY_TIMEOUT;
use super::{History, LINK_POLL, REACH_TIMEOUT};
use crate::audit::Recall;

/// The pauses after failed searches. The longest also follows a success.
const PAUSES: Backoff = Backoff::from_millis(200, 3_600_000);
/// For this long after a start a failure means nothing, since the keeper may not be linked yet.
const START_GRACE: Duration = Duration::from_secs(5);
/// How long a command waits for the first search, and for one that follows a failure.
const SEARCH_WAIT: Duration = Duration::from_secs(10);
const RETRY_WAIT: Duration = Duration::from_secs(1);
/// The pause before each page, which keeps a transfer below the link's 64 messages a second.
pub(super) const PAGE_PAUSE: Duration = Duration::from_millis(20);
/// The entries of one download, which wait in memory for the checkpoint that covers them all.
const DOWNLOAD_BYTES_MAX: u64 = LOG_BYTES_MAX / 4;

const UNLINKED: &str = "the fleet's relay, which keeps the logs, is unreachable";

/// The size of each copy at each keeper.
type Holders = BTreeMap<NodeId, BTreeMap<Wall, u64>>;

impl History {
    /// Starts fetching the logs of earlier hosts. The home in which the key was made has none to
    /// wait for, but the agent may have lived elsewhere between two of its runs.
    pub fn start_recall(self: &Arc<Self>, is_first_home: bool) {
        if is_first_home || !self.config.enabled {
            self.recall.send_replace(Recall::Complete);
        }
        if self.config.enabled {
            self.agent.spawn(self.clone().keep_recalling(is_first_home));
        }
    }

    async fn keep_recalling(self: Arc<Self>, is_first_home: bool) {
        let (started, mut pause) = (self.agent.now().mono, PAUSES.first);
        loop {
            let is_early = self.agent.now().mono.since(started) < START_GRACE;
            let mut held = Holders::new();
            match self.recall_all(&mut held).await {
                Ok(()) => {
                    self.recall.send_replace(Recall::Complete);
                    pause = PAUSES.max;
                }
                Err(_) if is_early => pause = PAUSES.first,
                Err(why) => {
                    if !is_first_home {
                        self.recall.send_replace(Recall::Incomplete(why));
                    }
                    pause = PAUSES.after(pause);
                }
            }
            for (keeper, sizes) in &held {
                self.restock(*keeper, sizes).await;
            }
            let _ = timeout(pause, self.recall_now.notified()).await;
        }
    }

    /// Waits a moment for the earlier logs, and says why some may be missing.
    ///
    /// # Errors
    /// The reason.
    pub async fn recalled(&self) -> Result<(), String> {
        let mut recall = self.recall.subscribe();
        let state = recall.borrow().clone();
        if state != Recall::Complete {
            self.recall_now.notify_one();
            let wait = if state == Recall::Searching { SEARCH_WAIT } else { RETRY_WAIT };
            let _ = timeout(wait, recall.changed()).await;
        }
        let state = recall.borrow().clone();
        match state {
            Recall::Complete => Ok(()),
            Recall::Searching => Err("the logs of earlier hosts are still being fetched".into()),
            Recall::Incomplete(why) => Err(why),
        }
    }

    /// Subscribes to the search for earlier logs.
    pub fn recall(&self) -> watch::Receiver<Recall> {
        self.recall.subscribe()
    }

    /// Logs facts whose entries were lost with an earlier host.
    pub async fn record_again(&self, facts: impl Iterator<Item = Fact>) {
        let now = self.agent.now().wall;
        let facts = facts.map(|fact| (now, fact)).collect();
        if let Some(audit) = self.audit.upgrade() {
            audit.record(facts).await;
        }
    }

    /// Adds what each keeper has to `held`.
    async fn recall_all(&self, held: &mut Holders) -> Result<(), String> {
        let mut result = Ok(());
        for keeper in self.reach_own_keepers().await {
            let recalled = match keeper {
                Ok(peer) => self.recall_from(peer, held).await.map_err(|why| blame(peer, &why)),
                Err(why) => Err(why),
            };
            result = result.and(recalled);
        }
        result
    }

    /// An agent uploads to one of its fleet's relays, but an earlier host may have chosen another.
    async fn reach_own_keepers(&self) -> Vec<Result<NodeId, String>> {
        if !self.config.follows_fleet {
            return self.reach_named_keepers().await;
        }
        self.until_fleet_is_reached().await;
        let (now, is_new) = (self.agent.now(), self.audit.upgrade().is_some_and(|it| it.is_new()));
        let look = move |agent: &Agent| {
            let state = agent.fleet_state();
            let linked: Vec<_> = state.in_custody().flat_map(|id| state.log_keepers(id)).collect();
            // A token does not say whether its fleet trusts a relay.
            let mut fleets = agent.fleets(now).into_iter();
            let is_unheard = fleets.any(|it| it.synced == 0 && !it.ledger.relays().is_empty());
            (linked, state.in_custody().next().is_some() || (is_new && is_unheard))
        };
        match self.agent.query(look).await.unwrap_or_default() {
            (linked, true) if linked.is_empty() => vec![Err(UNLINKED.into())],
            (linked, _) => linked.into_iter().map(Ok).collect(),
        }
    }

    async fn reach_named_keepers(&self) -> Vec<Result<NodeId, String>> {
        let mut peers = Vec::new();
        for keeper in &self.config.keepers {
            let peer = self.reach(keeper).await;
            peers.push(peer.map_err(|why| format!("log keeper {}: {why}", keeper.name)));
        }
        peers
    }

    async fn until_fleet_is_reached(&self) {
        let reached = async {
            while self.agent.query(Agent::is_reaching_fleet).await.unwrap_or(false) {
                sleep(LINK_POLL).await;
            }
        };
        let _ = timeout(REACH_TIMEOUT, reached).await;
    }

    async fn recall_from(&self, peer: NodeId, held: &mut Holders) -> Result<(), String> {
        let own = self.own_log().ok_or("this agent's log is not open")?;
        // Every version answers this, and most agents have never moved.
        if self.exchange.list(peer, REPLY_TIMEOUT).await?.copies.iter().all(|log| *log == own) {
            held.insert(peer, BTreeMap::new());
            return Ok(());
        }
        let (me, dir, mut result) = (self.agent.node_id, self.home.audit(), Ok(()));
        let sizes = self.sizes(peer, None).await?;
        held.insert(peer, sizes.iter().copied().collect());
        for (log, size) in sizes.into_iter().rev() {
            let stored = recalled_size(&dir, log).filter(|stored| log != own && *stored < size);
            let Some(stored) = stored else { continue };
            let (page, _) = self.read(peer, log, stored, None).await?;
            // What a thief may have written must not be anchored, or pass for this agent's
            // versions.
            if epoch_of(&page.delegation) >= self.key.epoch() {
                let upload = self.read_rest(peer, log, stored, None, page).await?;
                let dir = dir.clone();
                let stored = blocking(move || store_recalled(&dir, me, &upload)).await;
                result =
                    result.and(stored.map_err(|it| it.message)?.map_err(|it| unstored(log, it)));
            }
        }
        result
    }

    /// Fetches the logs of a member into this home's copies, with a proof of its key for each fleet
    /// that this agent administers. Returns why some may be missing.
    pub(super) async fn fetch_logs_of(
        &self,
        owner: NodeId,
        proofs: Vec<(FleetId, String)>,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        for (fleet, proof) in proofs {
            self.until_fleet_is_reached().await;
            let look = move |agent: &Agent| {
                let is_trusting = agent
                    .fleet_ledger(fleet)
                    .is_some_and(|ledger| ledger.trusted_relays().count() > 0);
                (agent.fleet_state().log_keepers(fleet).collect::<Vec<_>>(), is_trusting)
            };
            let (mut peers, is_trusting) = self.agent.query(look).await.unwrap_or_default();
            if peers.is_empty() && is_trusting {
                problems.push(UNLINKED.to_owned());
            }

            for keeper in self.reach_named_keepers().await {
                match keeper {
                    Ok(peer) if peers.contains(&peer) => {}
                    Ok(peer) => peers.push(peer),
                    Err(why) => problems.push(why),
                }
            }

            // Each keeper may have a part that the others lack, so all of them are asked.
            let warrant = Warrant { owner, fleet: fleet.0, proof };
            for peer in peers {
                problems.extend(
                    self.fetch_from(peer, &warrant).await.err().map(|why| blame(peer, &why)),
                );
            }
        }

        problems
    }

    async fn fetch_from(&self, peer: NodeId, warrant: &Warrant) -> Result<(), String> {
        let (owner, mut result) = (warrant.owner, Ok(()));
        let sizes = self.sizes(peer, Some(warrant)).await?;
        let latest = sizes.last().map(|(log, _)| *log);
        for (log, size) in sizes {
            let copies = self.copies.clone();
            let stored = blocking(move || copies.lock().size(owner, log)).await;
            let stored = stored.map_err(|error| error.message)?;
            // A log that is still being written can gain a conflict instead of entries.
            if stored >= size && Some(log) != latest {
                continue;
            }

            let (page, conflict) = self.read(peer, log, stored, Some(warrant)).await?;
            let upload = self.read_rest(peer, log, stored, Some(warrant), page).await?;

            // A log that cannot be stored does not keep the later ones from being fetched.
            let (now, copies) = (self.agent.now().mono, self.copies.clone());
            let store = move || {
                let mut copies = copies.lock();
                let stored = copies.extend(now, owner, &upload);
                if let Some(checkpoint) = conflict {
                    let _ = copies.extend(
                        now,
                        owner,
                        &Upload { checkpoint, entries: vec![], ..upload },
                    );
                }
                stored.map(drop).map_err(|refusal| unstored(log, refusal))
            };
            result = result.and(blocking(store).await.map_err(|error| error.message)?);
        }

        result
    }

    async fn sizes(
        &self,
        peer: NodeId,
        warrant: Option<&Warrant>,
    ) -> Result<Vec<(Wall, u64)>, String> {
        let asked = self.exchange.ask(peer, Request::Sizes(warrant.cloned()), REPLY_TIMEOUT).await;
        match asked? {
            Reply::Sizes(sizes) => Ok(sizes),
            Reply::Refused(Refusal::NotKeeping) => Ok(Vec::new()),
            Reply::Refused(Refusal::NotAdmitted) => {
                Err("it does not accept this agent's fleet key; compare the clocks".into())
            }
            other => Err(objection(&other)),
        }
    }

    /// Extends the page `all`, which begins at entry `first`, up to its checkpoint.
    async fn read_rest(
        &self,
        peer: NodeId,
        log: Wall,
        first: u64,
        warrant: Option<&Warrant>,
        mut all: Upload,
    ) -> Result<Upload, String> {
        let note = SignedNote::parse(&all.checkpoint).ok();
        let head = note.and_then(|note| Checkpoint::parse(&note.text).ok());
        let head = head.filter(|head| begun(&head.origin) == Some(log));
        let count = head.ok_or("it gave an invalid checkpoint")?.size.saturating_sub(first);
        let mut bytes = 0;
        while (all.entries.len() as u64) < count {
            let (page, _) = self.read(peer, log, first + all.entries.len() as u64, warrant).await?;
            bytes += page.entries.iter().map(|it| (it.len() + size_of_val(it)) as u64).sum::<u64>();
            if page.entries.is_empty() || bytes > DOWNLOAD_BYTES_MAX {
                return Err(format!("its copy of log {} is cut off or too large", log.0));
            }
            all.entries.extend(page.entries);
        }
        all.entries.truncate(usize::try_from(count).unwrap_or(usize::MAX));
        Ok(all)
    }

    /// Reads one page of a copy, and a checkpoint that contradicts the copy.
    async fn read(
        &self,
        peer: NodeId,
        log: Wall,
        first: u64,
        warrant: Option<&Warrant>,
    ) -> Result<(Upload, Option<String>), String> {
        sleep(PAGE_PAUSE).await;
        let request = Request::Read(log, first, warrant.cloned());
        match self.exchange.ask(peer, request, REPLY_TIMEOUT).await? {
            Reply::Entries(page, conflict) => Ok((page, conflict)),
            other => Err(objection(&other)),
        }
    }
}

fn blame(keeper: NodeId, why: &str) -> String {
    format!("log keeper {}: {why}", keeper.fmt_short())
}

fn unstored(log: Wall, refusal: Refusal) -> String {
    let why = match refusal {
        Refusal::Full => "does not fit here; raise audit.keep_bytes_per_agent or keep_bytes_max",
        Refusal::Storage => "cannot be written here",
        _ => "does not verify, or contradicts the one here",
    };
    format!("its copy of log {} {why}", log.0)
}
