//! Confirms members with the signing keys in this home, and has workloads admitted with them.
//!
//! The key is read for each pass, so moving it offline takes effect at once.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use homing_api::ApiError;
use homing_control::agent::blocking;
use homing_control::problem::fleet as problem;
use homing_core::Command;
use homing_core::io::FleetCommand;
use homing_home::home::Home;
use homing_streams::dialer::Dialer;
use homing_types::fleet::{FleetError, FleetId, Invitation, Ledger, Notice, NoticeId};
use homing_types::{Name, NodeId};

use crate::dns_names;
use crate::keyring::Keyring;
use crate::oidc::authority::Authority;
use crate::oidc::verifier::Verifiers;
use crate::oidc::wards;

/// Lists this key's confirmations, one per line, so that a rotation can retain them offline.
pub(crate) const FILE: &str = "confirmations";
/// How many of the latest removed members keep their confirmations through a rotation, so that they
/// can be readmitted. Each takes room in the ledger.
const REMOVED_KEPT: usize = 256;
/// The shortest interval between passes; short, because an administrator may be online only briefly.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the agent stops.
pub(crate) async fn run(dialer: Dialer, home: Home, relay_fleets: Vec<FleetId>) {
    let keyring = Keyring::of(&home);
    let mut activity = dialer.fleet_activity.subscribe();
    let mut verifiers = Verifiers::new(&dialer);
    loop {
        // This comes before the pass, so that news that arrives during it starts another.
        activity.mark_unchanged();
        let mut names = dialer.fleet_names.read().clone();
        names.retain(|name| keyring.key_file(name).exists());
        let mut all = authorities(&dialer, &keyring, &names).await;
        all.extend(wards::authorities(&dialer, &home, &relay_fleets).await);
        verifiers.update(all).await;

        // A fleet can give a relay its first rule at any time.
        let may_sign = !names.is_empty() || dialer.transport.own_relay().is_some();
        let mut problems = Vec::new();
        for name in names {
            // A confirmation reaches a new member through the host that the name points at.
            if let Err(error) = dns_names::join_through(&dialer, &keyring, &name).await {
                tracing::debug!(fleet = %name, %error, "cannot use the fleet's DNS name");
            }
            if let Err(error) = confirm(&dialer, &keyring, name.clone()).await {
                problems.push(format!("{name}: {error}"));
            }
        }

        let has_failed = !problems.is_empty();
        dialer.health.set_all("fleet_confirmation_failed", problems.into_iter());

        // A failure is tried again without waiting for news.
        let news = async {
            tokio::time::sleep(INTERVAL).await;
            if !has_failed {
                let _ = activity.changed().await;
            }
        };

        // The monitor's updates cover new keys, and confirmations that fall due with time.
        tokio::select! {
            () = dialer.fleets_refreshed.notified() => {}
            () = news, if may_sign => {}
        }
    }
}

/// Describes the fleets with these names, whose keys are in the keyring and may admit workloads.
async fn authorities(dialer: &Dialer, keyring: &Keyring, names: &[Name]) -> Vec<Authority> {
    let mut all = Vec::new();
    for name in names {
        let wanted = name.clone();
        let key = keyring.key(name).ok().map(|key| key.public());
        let id = dialer.agent.query(move |agent| {
            let ledger = agent.named_ledger(&wanted)?.0;
            key.is_none_or(|key| ledger.invite_limits(&key).is_none()).then(|| ledger.id())
        });
        all.extend(id.await.ok().flatten().map(|id| Authority::of_keyring(id, keyring, name)));
    }
    all
}

async fn confirm(dialer: &Dialer, keyring: &Keyring, name: Name) -> Result<(), ApiError> {
    let read_signer = {
        let keyring = keyring.clone();
        let name = name.clone();
        move || keyring.key(&name).map(|key| key.public())
    };
    let signer = blocking(read_signer).await??;

    let now = dialer.agent.now();
    let due = dialer.agent.query(move |agent| {
        let (ledger, members) = agent.unconfirmed(now, &name, &signer).unzip();
        let (same, transfers) = agent.fleet_state().due_transfers(now, &name).unzip();
        Some((ledger.or(same)?, members.unwrap_or_default(), transfers.unwrap_or_default()))
    });
    let Some((ledger, members, transfers)) = due.await? else { return Ok(()) };

    let keyring = keyring.clone();
    let sign = move || {
        // A rotation must see every confirmation of the key that it replaces.
        let _lock = keyring.lock_directory(ledger.name())?;
        let key = keyring.key(ledger.name())?;
        let signed =
            members.iter().filter_map(|member| ledger.confirm(now.wall, &key, member).ok());
        let moved = transfers
            .iter()
            .filter_map(|(held, proof)| ledger.transfer(now.wall, &key, held, proof).ok());
        let notices: Vec<_> = signed.chain(moved).collect();
        keyring.record_confirmations(ledger.name(), &notices).map(|()| notices)
    };
    let notices = blocking(sign).await??;

    dialer
        .agent
        .command("the fleet", Command::Fleet(FleetCommand::Confirm(notices)))
        .await
        .map(drop)
}

impl Keyring {
    /// Appends confirmations, except those of ephemeral members, which are too many to retain.
    pub(crate) fn record_confirmations(
        &self,
        fleet: &Name,
        notices: &[Notice],
    ) -> Result<(), ApiError> {
        let permanent =
            notices.iter().filter(|n| n.invitation().is_some_and(|i| i.ends().is_none()));
        // Each entry starts a line, so that one torn by a crash does not damage the next.
        let text = permanent
            .fold(String::new(), |text, n| text + "\n" + &BASE64URL_NOPAD.encode(n.bytes()));
        let path = self.file(fleet, FILE);
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_data()))
            .map_err(|error| problem::of_file(&path, &error))
    }

    /// Empties the list after a rotation, when each entry is either retained by the ledger or void.
    pub(crate) fn forget_confirmations(&self, fleet: &Name) {
        // Stale entries do no harm, so a failure must not keep the rotation from being published.
        let _ = fs::remove_file(self.file(fleet, FILE));
    }

    /// Lists the confirmations that were signed with this keyring since its last rotation, and may
    /// still be in use.
    pub fn confirmations(&self, ledger: &Ledger) -> Result<Vec<NoticeId>, ApiError> {
        let mut removed: Vec<_> = ledger.removals().map(|(id, at)| (at, id)).collect();
        removed.sort_unstable();
        let is_recent = |id| removed.iter().rev().take(REMOVED_KEPT).any(|it| it.1 == id);
        let mut by_member = BTreeMap::<_, Vec<NoticeId>>::new();
        for notice in self.listed_notices(ledger.name(), FILE)? {
            let member =
                notice.invitation().and_then(Invitation::confirmed).map(|key| key.node_id());
            let may_use = |id: &NodeId| match ledger.check_standing(*id, &notice) {
                Err(FleetError::Removed { .. }) => is_recent(*id),
                standing => standing.is_ok(),
            };
            if let Some(member) = member.filter(may_use) {
                by_member.entry(member).or_default().push(notice.id());
            }
        }
        // A member that is away has not received its latest confirmation.
        Ok(by_member.into_values().flat_map(|ids| ids.into_iter().rev().take(2)).collect())
    }
}
