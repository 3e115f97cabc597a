//! Mixes every administrative action with moves, restored backups, outages, a wrong clock and years.
//! `absences` adds lost relays, and members and content that wait for the whole history.
//!
//! `HOMING_TEST_UPKEEP_STEPS=10000 cargo test -p homing-fleet upkeep` runs a long history, and
//! `HOMING_TEST_UPKEEP_SEED` chooses another. Keys are random, but no choice depends on them.

mod absences;
mod cases;
mod shelves;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use homing_api::documents::{InviteRequest, RevokeInvitation};
use homing_api::fleet_admin::{CloseInvitation, CompactFleet, ExtendInvitation, ReadmitMember};
use homing_api::fleet_upkeep::AssignMember;
use homing_api::fleets::{CreateFleet, FleetChange, SetPolicy};
use homing_api::plan::Apply;
use homing_api::{ApiError, Code};
use homing_types::fleet::{FleetId, Token};
use homing_types::{Name, PublicKey};
use tempfile::TempDir;

use super::world::{self, RELAY, key};
use crate::{Admin, Keyring, Powers};

const DAY: Duration = Duration::from_secs(86_400);
const AT_ONCE: Apply = Apply { dry_run: false, basis: None, force: false };
const HOSTS_MAX: usize = 6;
const TOKENS_KEPT: usize = 5;

/// What the administrator has been told is true.
#[derive(Default)]
struct Promises {
    /// The hosts that have been confirmed, each with the invitations that it has had since.
    members: BTreeMap<u32, BTreeSet<PublicKey>>,
    removed: BTreeSet<u32>,
    closed: BTreeSet<PublicKey>,
    revoked: BTreeSet<PublicKey>,
    /// The tags and names that were assigned.
    tags: BTreeMap<u32, Name>,
    names: BTreeMap<u32, Name>,
    /// The port in the policy's only rule.
    policy: Option<u64>,
}

struct History {
    random: u64,
    dir: TempDir,
    fleet: FleetId,
    tokens: Vec<Token>,
    /// The token in each host's boot line.
    hosts: BTreeMap<u32, Token>,
    next_host: u32,
    promises: Promises,
    has_unpublished: bool,
    elders: Option<absences::Elders>,
    /// What was last logged about each host.
    states: BTreeMap<u32, String>,
    log: Vec<String>,
}

fn admin(dir: &Path) -> Admin<'static> {
    let relay = "https://relay.example:3340/".parse().unwrap();
    Admin::new(Keyring::at(dir), None).with_relays(vec![relay]).online()
}

fn copy_keys(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir_all(to.join("research")).unwrap();
    for file in fs::read_dir(from.join("research")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), to.join("research").join(file.file_name())).unwrap();
    }
}

fn id_of(host: u32) -> String {
    key(host).node_id().to_string()
}

impl History {
    async fn begin(seed: u64) -> Self {
        world::create();
        let dir = TempDir::new().unwrap();
        let request =
            CreateFleet { name: "research".parse().unwrap(), policy: None, apply: AT_ONCE };
        let laptop = admin(&dir.path().join("laptop"));
        let fleet = laptop.create(&request, false, true).await.unwrap().fleet.id.parse().unwrap();
        let mut history = Self {
            random: seed,
            dir,
            fleet,
            tokens: Vec::new(),
            hosts: BTreeMap::new(),
            next_host: 1,
            promises: Promises::default(),
            has_unpublished: false,
            elders: None,
            states: BTreeMap::new(),
            log: Vec::new(),
        };
        history.back_up();
        history.invite(&laptop).await.unwrap();
        history.add_host();
        history
    }

    /// Returns a number below `bound`, by `SplitMix64`.
    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn any_host(&mut self) -> u32 {
        let index = self.below(self.hosts.len() as u64) as usize;
        *self.hosts.keys().nth(index).unwrap()
    }

    fn any_token(&mut self) -> Token {
        let index = self.below(self.tokens.len() as u64) as usize;
        self.tokens[index].clone()
    }

    fn note(&mut self, what: String) {
        let day =
            (world::with(|world| world.now.mono).since(Default::default())).as_secs() / 86_400;
        self.log.push(format!("day {day}: {what}"));
    }

    fn laptop(&self) -> Admin<'static> {
        admin(&self.dir.path().join("laptop"))
    }

    fn back_up(&self) {
        copy_keys(&self.dir.path().join("laptop"), &self.dir.path().join("backup"));
    }

    fn boot(&self, host: u32) {
        let name = format!("host-{host}").parse().ok();
        world::with(|world| world.start(host, Some((&self.hosts[&host], name))));
        world::with(|world| world.undo_late_join(host));
    }

    fn add_host(&mut self) {
        let (host, token) = (self.next_host, self.any_token());
        self.next_host += 1;
        self.note(format!("host {host} boots with {}", token.invitation().key));
        self.hosts.insert(host, token);
        self.boot(host);
    }

    async fn step(&mut self) {
        world::with(|world| world.pass(Duration::from_secs(5)));
        let host = self.any_host();
        match self.below(100) {
            0..4 if self.hosts.len() < HOSTS_MAX => self.add_host(),
            4..6 => self.lose_relay(host).await,
            6..8 => self.switch_keeper(),
            0..24 => {
                self.note(format!("host {host} moves with only its key"));
                world::with(|world| world.wipe(host));
                self.boot(host);
            }
            24..34 => {
                self.note(format!("host {host} restarts"));
                self.boot(host);
            }
            34..42 => {
                self.note(format!("host {host} stops"));
                world::with(|world| world.stop(host));
            }
            42..48 => self.renew_token_file(host),
            48..52 => {
                self.note("the relay stops".to_owned());
                world::with(|world| world.stop(RELAY));
            }
            52..62 => {
                self.note("the relay starts".to_owned());
                world::with(|world| world.start(RELAY, None));
            }
            62..74 => {
                let days = [1, 2, 20, 45, 200][self.below(5) as usize];
                self.note(format!("{days} days pass"));
                world::with(|world| world.pass(DAY * days));
            }
            74..76 => self.restore(),
            76..80 => self.audit().await,
            80 => self.suspend(host).await,
            _ => self.administer(host).await,
        }
        self.note_changes();
    }

    /// Removes a member, which moves and is refused, and readmits it. Its promises still hold.
    async fn suspend(&mut self, host: u32) {
        self.audit().await;
        if !self.promises.members.contains_key(&host) {
            return;
        }
        self.note(format!("host {host} is removed, moves and is readmitted"));
        self.laptop().remove_all(None, &[id_of(host)], true, &AT_ONCE).await.unwrap();
        world::with(|world| world.wipe(host));
        self.boot(host);
        self.check(!world::with(|world| world.is_member(host)), "a removed host is back");
        self.laptop()
            .readmit(&ReadmitMember { fleet: None, member: id_of(host), apply: AT_ONCE })
            .await
            .unwrap();
        if world::with(|world| world.view(host)).is_none() {
            self.boot(host);
        }
        self.audit().await;
    }

    /// Logs each host whose membership has changed, which explains a failure.
    fn note_changes(&mut self) {
        for host in self.hosts.keys().copied().collect::<Vec<_>>() {
            let view = world::with(|world| world.is_running(host).then(|| world.view(host)));
            let Some(view) = view.flatten() else { continue };
            let Some(membership) = view.membership else { continue };
            let state = format!(
                "{:.8} {:?}, confirmed: {}, {:?}",
                membership.invitation().key.to_string(),
                membership.tags,
                membership.is_confirmed(),
                view.validity
            );
            if self.states.insert(host, state.clone()).as_ref() != Some(&state) {
                self.note(format!("  host {host} has {state}"));
            }
        }
    }

    fn renew_token_file(&mut self, host: u32) {
        let token = self.tokens.last().unwrap().clone();
        if token.notice().issued() <= self.hosts[&host].notice().issued() {
            return;
        }
        self.note(format!("host {host} gets the token {}", token.invitation().key));
        if let Some(invitations) = self.promises.members.get_mut(&host) {
            invitations.insert(token.invitation().key);
        } else {
            // Its membership may have reached its end date, after which a token admits it anew.
            self.promises.tags.remove(&host);
            self.promises.names.remove(&host);
        }
        if world::with(|world| world.is_running(host)) {
            world::with(|world| world.join(host, &token));
        }
        self.hosts.insert(host, token);
    }

    /// Loses the laptop. What it had reported as not yet published would go with it.
    fn restore(&mut self) {
        if !self.has_unpublished {
            self.note("the laptop is restored from its backup".to_owned());
            copy_keys(&self.dir.path().join("backup"), &self.dir.path().join("laptop"));
        }
    }

    async fn administer(&mut self, host: u32) {
        let lead = if self.below(12) == 0 { DAY * 30 } else { Duration::ZERO };
        world::with(|world| world.signer_lead = lead);
        let outcome = self.sign(host, lead.is_zero()).await;
        world::with(|world| world.signer_lead = Duration::ZERO);
        let is_reachable = world::with(|world| world.is_running(RELAY));
        match outcome {
            Ok(change) => self.has_unpublished |= change.is_none_or(|it| it.confirmed_by == 0),
            Err(error) => {
                // These are the refusals of a request that makes no sense, such as extending a
                // revoked invitation.
                let is_pointless = [Code::NotFound, Code::InvitationInvalid].contains(&error.code);
                // The relay still lists a member whose removal has not been published yet.
                let is_removed = self.promises.removed.contains(&host) && self.has_unpublished;
                let is_excused = !lead.is_zero() || !is_reachable || is_pointless || is_removed;
                self.note(format!("  refused: {error}: {:?}", error.why));
                self.check(is_excused, "the key cannot sign");
            }
        }
    }

    async fn sign(&mut self, host: u32, is_on_time: bool) -> Result<Option<FleetChange>, ApiError> {
        let (laptop, token) = (self.laptop(), self.any_token());
        let (invitation, id) = (token.to_string(), token.invitation().key);
        let (action, number) = (self.below(32), self.below(1_000));
        self.note(format!("action {action} on host {host} or {id}; on time: {is_on_time}"));
        let mut assignment = AssignMember { member: id_of(host), ..Default::default() };
        Ok(Some(match action {
            // A token from a fast clock is dropped, and the signer is told so.
            0..7 if is_on_time => return self.invite(&laptop).await.map(|()| None),
            0..9 => {
                let window_s = Some(60 * 86_400);
                let request = ExtendInvitation { invitation, window_s, ..Default::default() };
                let change = laptop.extend(&request).await?.change;
                if laptop.take_delivery().notes.iter().any(|note| note.ends_with("open again")) {
                    self.promises.closed.remove(&id);
                }
                change
            }
            9..11 => {
                let change = laptop
                    .close(&CloseInvitation { fleet: None, invitation, apply: AT_ONCE })
                    .await?;
                self.promises.closed.insert(id);
                change
            }
            11 => {
                let change = laptop
                    .revoke_invitation(&RevokeInvitation { invitation, ..Default::default() })
                    .await?;
                self.promises.revoked.insert(id);
                change
            }
            12..15 => {
                let (change, _) = laptop.remove_all(None, &[id_of(host)], true, &AT_ONCE).await?;
                self.promises.removed.insert(host);
                self.promises.members.remove(&host);
                change
            }
            15..17 => {
                let request = ReadmitMember { fleet: None, member: id_of(host), apply: AT_ONCE };
                let change = laptop.readmit(&request).await?;
                self.promises.removed.remove(&host);
                change
            }
            17..20 => {
                assignment.tags = Some(vec![format!("t{number}")]);
                let change = laptop.assign(&assignment).await?;
                self.note_assignment(host);
                self.promises.tags.insert(host, format!("t{number}").parse().unwrap());
                change
            }
            20..22 => {
                let name = format!("n{number}-{host}");
                assignment.name = Some(name.clone());
                let change = laptop.assign(&assignment).await?;
                self.note_assignment(host);
                self.promises.names.insert(host, name.parse().unwrap());
                change
            }
            22..25 => {
                let port = number + 1;
                let rule = format!("[[rule]]\nfrom = '*'\nto = '*'\nservices = [{port}]");
                let policy = format!("default = 'deny'\n{rule}");
                let change =
                    laptop.set_policy(&SetPolicy { fleet: None, policy, apply: AT_ONCE }).await?;
                self.promises.policy = Some(port);
                change
            }
            25..29 => laptop.compact(&CompactFleet::default()).await?,
            29 if is_on_time => self.replace_administrator(&laptop, number).await?,
            30 if is_on_time => laptop.trust_relays(None, None, &AT_ONCE).await?.0,
            _ => {
                let (change, _) = laptop.rotate(None, &AT_ONCE).await?;
                self.back_up();
                change
            }
        }))
    }

    /// An assignment ends a host's earlier terms, so one whose token has an end keeps that end.
    fn note_assignment(&mut self, host: u32) {
        if !self.hosts[&host].invitation().is_lasting() {
            self.promises.members.remove(&host);
        }
    }

    async fn invite(&mut self, signer: &Admin<'_>) -> Result<(), ApiError> {
        let tags = vec![format!("team-{}", self.below(3))];
        let mut request = InviteRequest { tags, ..Default::default() };
        match self.below(6) {
            0 => request.lifetime_s = Some(10 * 86_400),
            1 | 2 => request.window_s = Some(400 * 86_400),
            _ => {}
        }
        let token: Token = signer.invite(&request).await?.token.parse().unwrap();
        self.note(format!("  new token {}", token.invitation().key));
        self.tokens.push(token);
        if self.tokens.len() > TOKENS_KEPT {
            self.tokens.remove(0);
        }
        Ok(())
    }

    /// Has a second administrator invite a host and leave, and keeps the host.
    async fn replace_administrator(
        &mut self,
        laptop: &Admin<'_>,
        number: u64,
    ) -> Result<FleetChange, ApiError> {
        self.audit().await;
        let name = format!("colleague-{number}-{}", self.next_host);
        let file = self.dir.path().join(&name);
        laptop.delegate(None, &name.parse().unwrap(), &Powers::All, &file, &AT_ONCE).await?;
        let colleague = admin(&file.with_extension("keys"));
        colleague.import(None, &fs::read_to_string(&file).unwrap(), false, &AT_ONCE).await?;
        let request = InviteRequest { tags: vec!["theirs".to_owned()], ..Default::default() };
        let host = self.next_host;
        self.next_host += 1;
        self.hosts.insert(host, colleague.invite(&request).await?.token.parse().unwrap());
        self.boot(host);
        self.promises.members.insert(host, BTreeSet::new());
        if self.below(2) == 0 {
            world::with(|world| world.stop(host));
        }
        let request =
            RevokeInvitation { invitation: name, keep_members: true, ..Default::default() };
        self.laptop().revoke_invitation(&request).await
    }

    /// Brings everyone online, and checks every promise.
    async fn audit(&mut self) {
        self.note("audit".to_owned());
        if !world::with(|world| world.is_running(RELAY)) {
            world::with(|world| world.start(RELAY, None));
        }
        let laptop = self.laptop();
        let published = async { laptop.publish(&laptop.ledger(None).await?).await }.await;
        self.check(
            published.as_ref().is_ok_and(|it| it.confirmed_by > 0),
            &format!("{published:?}"),
        );
        self.has_unpublished = false;
        self.check_absent().await;
        let hosts: Vec<_> = self.hosts.keys().copied().collect();
        for host in hosts.iter().filter(|host| !world::with(|world| world.is_running(**host))) {
            self.boot(*host);
        }
        world::with(|world| world.pass(Duration::from_secs(61)));
        self.check_ledger();
        for host in hosts {
            self.check_host(host);
        }
    }

    fn check_ledger(&self) {
        let (now, ledger) = world::with(|world| (world.now.wall, world.relay_ledger(self.fleet)));
        for id in &self.promises.revoked {
            self.check(ledger.is_revoked(id), &format!("the revocation of {id} is lost"));
        }
        for id in &self.promises.closed {
            let latest = ledger.invitation(id).and_then(|notice| notice.invitation());
            let is_open = latest.is_some_and(|it| it.expires > now) && !ledger.is_revoked(id);
            self.check(ledger.is_closed(id) || !is_open, &format!("the closure of {id} is lost"));
        }
        for host in 1..self.next_host {
            let is_removed = ledger.removal(key(host).node_id()).is_some();
            let is_expected = is_removed == self.promises.removed.contains(&host);
            self.check(is_expected, &format!("the removal or return of host {host} is lost"));
        }
        if let Some(port) = self.promises.policy {
            let rule = ledger.policy().and_then(|(_, policy)| policy.rules.first());
            let is_kept = rule.is_some_and(|rule| rule.services[0].as_str() == port.to_string());
            self.check(is_kept, &format!("the policy for port {port} is lost: {rule:?}"));
        }
    }

    fn check_host(&mut self, host: u32) {
        let (is_member, view) = world::with(|world| (world.is_member(host), world.view(host)));
        let validity = view.as_ref().map(|view| view.validity.clone());
        let membership = view.and_then(|view| view.membership);
        if self.promises.removed.contains(&host) {
            self.check(!is_member, &format!("host {host} is back"));
        }
        let invitation = membership.as_ref().map(|it| it.invitation().key);
        let boot_line = self.hosts[&host].invitation().key;
        let present: BTreeSet<_> = invitation.into_iter().chain([boot_line]).collect();
        let earlier = self.promises.members.get(&host).into_iter().flatten();
        let is_revoked = earlier.chain(&present).any(|it| self.promises.revoked.contains(it));
        if self.promises.members.contains_key(&host) && !is_revoked {
            self.check(is_member, &format!("host {host} has lost its access: {validity:?}"));
        }
        match membership
            .filter(|it| is_member && it.is_confirmed() && it.invitation().ends().is_none())
        {
            Some(membership) => {
                self.promises.members.insert(host, present);
                let (tag, name) = (self.promises.tags.get(&host), self.promises.names.get(&host));
                let has_tag = tag.is_none_or(|tag| membership.tags == [tag.clone()]);
                let has_name = name.is_none_or(|name| membership.name.as_ref() == Some(name));
                self.check(
                    is_revoked || (has_tag && has_name),
                    &format!("host {host} has old terms"),
                );
            }
            None if !is_member && self.hosts.len() > 2 && self.below(2) == 0 => {
                self.note(format!("host {host} is scrapped"));
                world::with(|world| world.wipe(host));
                self.hosts.remove(&host);
            }
            None => {}
        }
        if !is_member || is_revoked {
            self.promises.members.remove(&host);
            self.promises.tags.remove(&host);
            self.promises.names.remove(&host);
        }
    }

    #[track_caller]
    fn check(&self, holds: bool, complaint: &str) {
        let recent = &self.log[self.log.len().saturating_sub(400)..];
        assert!(holds, "{}\n{complaint}", recent.join("\n"));
    }
}

#[tokio::test]
async fn upkeep_locks_nobody_out_lets_nobody_back_and_loses_no_change() {
    let setting = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let steps = setting("HOMING_TEST_UPKEEP_STEPS").unwrap_or(300);
    let mut history = History::begin(setting("HOMING_TEST_UPKEEP_SEED").unwrap_or(1)).await;
    history.add_elders().await;
    for _ in 0..steps {
        history.step().await;
    }
    history.audit().await;
    history.recall_elders().await;
    let audits = history.log.iter().filter(|line| line.ends_with("audit")).count();
    println!("{}; {audits} audits, {} hosts", history.log.last().unwrap(), history.next_host - 1);
    assert!(!history.promises.members.is_empty() || history.next_host > 3);
}
