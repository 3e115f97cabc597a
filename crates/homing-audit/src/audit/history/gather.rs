//! Collects the history of an agent from this home, and from its keepers and witnesses.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use homing_api::audit::AuditHistory;
use homing_api::{ApiError, Code, HOMING};
use homing_audit_log::{Copies, Logs, Quota, ReadError, Reader, earlier_logs};
use homing_control::agent::{blocking, peer_ref};
use homing_core::audit::begun;
use homing_core::audit::history::Collection;
use homing_core::audit::history::wire::{Reply, Request};
use homing_core::audit::limits::HISTORY_LOGS_MAX;
use homing_home::config::Keeper;
use homing_home::home::Home;
use homing_os::{boxed, clock};
use homing_types::fleet::FleetId;
use homing_types::{Address, IdentityKey, NodeId, Wall};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::exchange::objection;
use super::{History, WITNESSES_ASKED_MAX};
use crate::audit::error::read_error;

/// The time allowed for each of the two rounds of questions to keepers.
const ROUND_TIMEOUT: Duration = Duration::from_secs(6);
/// The proofs that are requested at once.
const PROOFS_IN_FLIGHT_MAX: usize = 16;
/// The kept agents that an error lists.
const OWNERS_SHOWN_MAX: usize = 10;

/// Opens the logs in `home`: its own, or the copies of those of `other`.
///
/// # Errors
/// `not_found` if there are none, or `audit_chain_broken`.
pub fn open_logs(home: &Home, other: Option<NodeId>) -> Result<Logs, ApiError> {
    let Some(owner) = other else { return Logs::open(&home.audit()).map_err(|e| read_error(&e)) };
    let copies = Copies::new(home.audit_copies(), Quota::default());
    let dirs = copies.directories(owner);
    let (last, earlier) = dirs.split_last().ok_or_else(|| not_kept(&copies, &owner.fmt_short()))?;
    Logs::of(earlier, last).map_err(|error| read_error(&error))
}

/// Finds the agent with this name, address, node ID or prefix among `me` and those with copies in
/// `home`.
///
/// # Errors
/// `not_found`.
pub fn owner_in_files(home: &Home, me: NodeId, agent: &str) -> Result<NodeId, ApiError> {
    kept_owner(me, &Copies::new(home.audit_copies(), Quota::default()), agent)
}

/// Compiles a history from the files in `home` alone. `agent` is the address or node ID, or a prefix
/// of it, of an agent whose logs are kept there; the default is the owner of `key`.
///
/// # Errors
/// `not_found` if there is no log of that agent, or `audit_chain_broken`.
pub fn from_files(
    home: &Home,
    key: &IdentityKey,
    agent: Option<&str>,
) -> Result<AuditHistory, ApiError> {
    let (me, copies) = (key.node_id(), Copies::new(home.audit_copies(), Quota::default()));
    let owner = agent.map_or(Ok(me), |agent| kept_owner(me, &copies, agent))?;
    let mut collection = Collection::new(owner);
    let mut problems = add_files(&mut collection, home, me, &copies)?;
    if owner == me {
        problems.push("the daemon is not running, so no keeper or witness was asked".into());
    }
    finish(collection, clock::wall(), key, problems)
}

impl History {
    /// Brings the logs of an agent into this home, and returns its node ID and why some may be
    /// missing. `proofs` are of the keys with which this agent administers fleets.
    #[boxed]
    pub async fn fetch(
        &self,
        agent: Option<&str>,
        proofs: Vec<(FleetId, String)>,
    ) -> Result<(NodeId, Vec<String>), ApiError> {
        let owner = self.owner_named(agent).await?;
        if owner == self.agent.node_id {
            return Ok((owner, self.recalled().await.err().into_iter().collect()));
        }
        Ok((owner, self.fetch_logs_of(owner, proofs).await))
    }

    /// Compiles the history of this agent, or of one whose logs it keeps, witnesses or may fetch.
    #[boxed]
    pub async fn gather(
        &self,
        agent: Option<&str>,
        proofs: Vec<(FleetId, String)>,
    ) -> Result<AuditHistory, ApiError> {
        let (me, owner) = (self.agent.node_id, self.owner_named(agent).await?);
        let unfetched = if owner == me { vec![] } else { self.fetch_logs_of(owner, proofs).await };

        let collection = Arc::new(Mutex::new(Collection::new(owner)));
        let keepers = &if owner == me { self.keepers() } else { Vec::new() };
        let asking = join_all(keepers.iter().map(|keeper| self.ask_keeper(keeper, &collection)));
        let (answers, witnessed) = tokio::join!(asking, self.add_witnessed(owner, &collection));
        witnessed?;

        let (shared, home, copies) = (collection.clone(), self.home.clone(), self.copies.clone());
        let mut problems =
            blocking(move || add_files(&mut shared.lock(), &home, me, &copies.lock())).await??;
        problems.extend(unfetched);

        // Only now are all the checkpoints known with which a copy must agree.
        let mut proving = Vec::new();
        for (keeper, answer) in keepers.iter().zip(answers) {
            match answer {
                Ok((peer, mut logs)) => {
                    logs.retain(|log| collection.lock().lacks_proof(*log));
                    proving.push(self.add_proofs(peer, logs, &collection));
                }
                Err(why) => problems.push(format!("keeper {}: {why}", keeper.name)),
            }
        }
        // A proof that is still missing shows as a gap.
        let _ = timeout(ROUND_TIMEOUT, join_all(proving)).await;

        let collection = std::mem::replace(&mut *collection.lock(), Collection::new(owner));
        finish(collection, self.agent.now().wall, &self.key, problems)
    }

    async fn owner_named(&self, agent: Option<&str>) -> Result<NodeId, ApiError> {
        let Some(agent) = agent else { return Ok(self.agent.node_id) };
        if let Ok(owner) = agent.parse() {
            return Ok(owner);
        }
        // A name's present holder comes before one that has had it.
        if let Ok(peer) = peer_ref(agent) {
            self.agent.ask_fleets(&peer).await?;
        }
        if let Some(holder) = self.agent.holder(agent).await {
            return Ok(holder);
        }
        let (me, copies, text) = (self.agent.node_id, self.copies.clone(), agent.to_owned());
        blocking(move || kept_owner(me, &copies.lock(), &text)).await?
    }

    async fn add_witnessed(&self, owner: NodeId, to: &Mutex<Collection>) -> Result<(), ApiError> {
        let me = self.agent.node_id;
        for log in self.agent.query(move |agent| agent.witnessed(owner)).await? {
            to.lock().add(me, log);
        }
        let mut witnesses = if owner == me { self.witnesses().await } else { Vec::new() };
        witnesses.truncate(WITNESSES_ASKED_MAX);
        for (peer, holdings) in self.holdings_of(witnesses).await {
            holdings.witnessed.into_iter().for_each(|log| to.lock().add(peer, log));
        }
        Ok(())
    }

    /// Adds what a keeper has, and returns its node ID and its logs.
    async fn ask_keeper(
        &self,
        keeper: &Keeper,
        to: &Mutex<Collection>,
    ) -> Result<(NodeId, Vec<Wall>), String> {
        let asking = async {
            let peer = self.reach(keeper).await?;
            let mut logs = self.exchange.list(peer, ROUND_TIMEOUT).await?.copies;
            logs.truncate(HISTORY_LOGS_MAX);
            self.add_proofs(peer, logs.clone(), to).await?;
            Ok::<_, String>((peer, logs))
        };
        timeout(ROUND_TIMEOUT, asking).await.map_err(|_| "it did not answer in time".to_owned())?
    }

    /// Adds every proof that the keeper gives, and returns its first objection.
    async fn add_proofs(
        &self,
        peer: NodeId,
        logs: Vec<Wall>,
        to: &Mutex<Collection>,
    ) -> Result<(), String> {
        let mut result = Ok(());
        for some in logs.chunks(PROOFS_IN_FLIGHT_MAX) {
            let mut asking = Vec::new();
            for log in some {
                let request = Request::Prove(*log, to.lock().sizes(*log));
                asking.push(self.exchange.ask(peer, request, ROUND_TIMEOUT));
            }
            for reply in join_all(asking).await {
                match reply? {
                    Reply::Proof(evidence) => to.lock().add(peer, *evidence),
                    other => result = result.and(Err(objection(&other))),
                }
            }
        }
        result
    }
}

/// Adds this agent's own log or the copies that it keeps, and describes those that are unreadable.
fn add_files(
    collection: &mut Collection,
    home: &Home,
    me: NodeId,
    copies: &Copies,
) -> Result<Vec<String>, ApiError> {
    let (owner, mut problems) = (collection.owner(), Vec::new());
    if owner == me {
        match add_own_log(collection, &home.audit()) {
            Ok(()) | Err(ReadError::Missing { .. }) => {}
            Err(error) => return Err(read_error(&error)),
        }
        for dir in earlier_logs(&home.audit()) {
            problems.extend(add_own_log(collection, &dir).err().map(|error| error.to_string()));
        }
    }
    // Newest first, because each log names the size at which the one before it must be proven.
    for log in copies.logs(owner) {
        match copies.evidence(owner, log, &collection.sizes(log)) {
            Ok(Some(evidence)) => collection.add(me, evidence),
            Ok(None) => {}
            Err(error) => problems.push(error.to_string()),
        }
    }
    Ok(problems)
}

fn add_own_log(collection: &mut Collection, dir: &Path) -> Result<(), ReadError> {
    let mut reader = Reader::open(dir)?;
    let sizes = begun(&reader.key().name).map_or_default(|log| collection.sizes(log));
    if let Some(evidence) = reader.evidence(&sizes)? {
        collection.add(collection.owner(), evidence);
    }
    Ok(())
}

/// Finds the one agent that `text` means, among this one and those with a copy here.
fn kept_owner(me: NodeId, copies: &Copies, text: &str) -> Result<NodeId, ApiError> {
    let (owners, address) = (copies.owners(), text.parse::<Address>().ok());
    let is_meant = |id: &&NodeId| {
        (text.len() >= 8 && id.to_string().starts_with(text))
            || address == Some(Address::of(id))
            || copies.was_named(**id, text)
    };
    let found: Vec<NodeId> = owners.iter().chain([&me]).filter(is_meant).copied().collect();
    if let [owner] = found[..] {
        return Ok(owner);
    }
    if found.is_empty() {
        return Err(not_kept(copies, text));
    }
    let ids: Vec<_> = found.iter().take(OWNERS_SHOWN_MAX).map(NodeId::fmt_short).collect();
    Err(ApiError::new(Code::AmbiguousName, format!("the logs of several agents match {text}"))
        .hint(format!("use a node ID, such as {}", ids.join(", "))))
}

fn not_kept(copies: &Copies, agent: &str) -> ApiError {
    let owners = copies.owners();
    let kept: Vec<String> = owners.iter().take(OWNERS_SHOWN_MAX).map(NodeId::fmt_short).collect();
    let why = match kept.join(", ") {
        list if list.is_empty() => "this node keeps no logs of other agents".to_owned(),
        list => format!("the agents whose logs are kept here include {list}"),
    };
    ApiError::new(Code::NotFound, format!("no log of {agent} is kept here")).why(why).hint(format!(
        "run this on the agent's log keeper, or with the fleet key and a running daemon; a removed \
         member needs its full node ID: {HOMING} fleet show --json"
    ))
}

fn finish(
    collection: Collection,
    now: Wall,
    key: &IdentityKey,
    problems: Vec<String>,
) -> Result<AuditHistory, ApiError> {
    let owner = collection.owner();
    let Some(bundle) = collection.seal(now, key) else {
        let message = format!("no audit log of {} was found", owner.fmt_short());
        let error = ApiError::new(Code::NotFound, message).hint(
            "run this on its log keeper, such as a trusted relay, or where the fleet key is; if it \
             has no log keeper, on that agent: homing restart --log-keeper PEER",
        );
        return Err(if problems.is_empty() { error } else { error.why(problems.join("; ")) });
    };
    let bundle = serde_json::to_string_pretty(&bundle).expect("our types serialise");
    Ok(AuditHistory::new(bundle + "\n", problems))
}
