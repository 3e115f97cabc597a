//! Publishes what has been signed, and reports who has it.
//!
//! A rotation or dismissal voids whatever its signer did not know of. So it stays in the keyring
//! until the fleet has been heard, and then goes out together with the repairs.

use futures_util::future::join_all;
use homing_api::documents::ApplyUpdate;
use homing_api::fleet_admin::CheckUpdate;
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Apply, Code};
use homing_core::io::RosterEntry;
use homing_os::boxed;
use homing_types::fleet::{Ledger, Notice};
use homing_types::{IdentityKey, RelayRef};

use crate::admin::Admin;
use crate::delivery::{Delivery, Receipt};
use crate::desk::client::{Desk, Hearing, Silence};
use crate::early_notices::is_early;
use crate::hearing::key_refused;
use crate::{clock, losses, roster, update, view};

impl Admin<'_> {
    /// Returns what the latest change has reached, and the notes since the last call.
    #[must_use]
    pub fn take_delivery(&self) -> Delivery {
        std::mem::take(&mut self.delivery.lock())
    }

    /// Publishes the fleets whose rotation or dismissal has been held back, if they can be heard now.
    #[boxed]
    pub async fn publish_held_back(&self) -> Result<(), ApiError> {
        for ledger in self.keyring.held_back()? {
            self.publish(&ledger).await?;
        }
        Ok(())
    }

    /// Publishes the keyring's ledger, unless it would end a key blindly.
    #[boxed]
    pub(crate) async fn publish(&self, ledger: &Ledger) -> Result<FleetChange, ApiError> {
        let mut ledger = ledger.clone();
        let mut is_safe = self.catch_up(&mut ledger).await?;
        if !is_safe && self.daemon.is_some() {
            // The daemon may have to learn of the fleet and its relays first.
            let theirs = self.daemon_ledger(ledger.id()).await?;
            let part = harmless_part(&ledger, theirs.as_ref());
            if part.notices().next().is_some() {
                self.send(&part, &[], false).await?;
            }
            is_safe = self.catch_up(&mut ledger).await?;
        }

        self.keyring.set_held_back(ledger.name(), !is_safe)?;
        if !is_safe {
            self.note_silences(&ledger);
            self.delivery.lock().is_held_back = true;
            return Ok(view::change(&ledger));
        }

        let daemon = match (self.send(&ledger, &[], false).await, self.daemon) {
            (Err(error), Some(daemon)) if error.code == Code::WouldUndo => daemon,
            (sent, _) => return sent,
        };

        // The daemon knows of changes or members that the relays lack.
        let request = CheckUpdate { update: update::encode(ledger.notices()) };
        let ids = daemon.check_fleet_update(&request).await?.confirmations;
        if let Some(theirs) = self.daemon_ledger(ledger.id()).await? {
            let ids: Vec<_> = ids.iter().filter_map(|text| roster::decode_id(text)).collect();
            self.keyring.edit(&mut ledger, |signer| signer.make_good(&theirs, &ids))?;
        }
        self.send(&ledger, &[], true).await
    }

    /// Adds what the fleet has to `ledger`, and signs again what either would lose by that. Returns
    /// whether the ledger can be published.
    pub(crate) async fn catch_up(&self, ledger: &mut Ledger) -> Result<bool, ApiError> {
        let desks = self.ask_relays(ledger).await.desks;
        let known = self.daemon_ledger(ledger.id()).await?;
        let Some(theirs) = merged(&desks, known) else {
            // With nobody to hand it to, there is nothing to hold back.
            return Ok(self.daemon.is_none() || !ledger.notices().any(Notice::retires_key));
        };
        let is_new = |notice: &Notice| !theirs.contains(notice.id());
        let retires = ledger.notices().any(|notice| notice.retires_key() && is_new(notice));
        if !retires && !ledger.notices().any(is_early) {
            return self.keyring.edit(ledger, |signer| signer.merge(&theirs)).map(|()| true);
        }
        let Some(members) = self.signed_roster(ledger).await? else { return Ok(!retires) };
        // The daemon may have connected in the meantime.
        let theirs = merged(&desks, self.daemon_ledger(ledger.id()).await?).unwrap_or(theirs);
        // If this machine is behind, the notices are not early at all.
        if desks.iter().all(|desk| desk.lag.is_zero()) {
            self.sign_early_again(ledger, &theirs, &desks)?;
        }
        self.keep_unseen(ledger, &theirs, &members).map(|()| true)
    }

    /// Keeps what the fleet has, and what a rotation or dismissal in `ledger` would void.
    fn keep_unseen(
        &self,
        ledger: &mut Ledger,
        theirs: &Ledger,
        members: &[RosterEntry],
    ) -> Result<(), ApiError> {
        let mut after = theirs.clone();
        after.merge(clock::wall(), ledger.notices().cloned().collect());
        if ledger.notices().any(|it| losses::is_rotation(it) && !after.contains(it.id())) {
            return Err(key_refused(ledger.name()));
        }
        let losses = losses::between(theirs, &after, members);
        let ids: Vec<_> =
            losses.confirmations.iter().filter_map(|it| roster::decode_id(it)).collect();
        self.keyring.edit(ledger, |signer| signer.make_good(theirs, &ids))?;
        if !losses.descriptions.is_empty() {
            let what = losses.descriptions.join("; ");
            self.delivery
                .lock()
                .notes
                .push(format!("kept what the change would have undone: {what}"));
        }
        Ok(())
    }

    /// Hands a ledger and confirmations to the daemon and the relays. The daemon refuses to undo
    /// anything without `force`.
    pub(crate) async fn send(
        &self,
        ledger: &Ledger,
        confirmations: &[Notice],
        force: bool,
    ) -> Result<FleetChange, ApiError> {
        let mut change = view::change(ledger);
        if let Some(daemon) = self.daemon {
            // The daemon would refuse the whole update for a notice with a wrong date.
            let timely = ledger.notices().filter(|it| !is_early(it));
            let update = update::encode(timely.chain(confirmations));
            let apply = Apply { force, ..Apply::default() };
            change = daemon.apply_fleet_update(&ApplyUpdate { update, apply }).await?;
        }
        let receipts = self.send_to_relays(ledger, confirmations).await;
        if change.confirmed_by == 0 {
            change.confirmed_by = receipts.iter().map(|it| 1 + u64::from(it.synced)).sum();
        }
        if change.confirmed_by > 0 && !ledger.notices().any(is_early) {
            self.keyring.forget_folded(ledger.name());
        }
        change.published |= !receipts.is_empty();
        self.note_silences(ledger);
        let mut delivery = self.delivery.lock();
        delivery.receipts = receipts;
        delivery.is_held_back = false;
        Ok(change)
    }

    async fn send_to_relays(&self, ledger: &Ledger, confirmations: &[Notice]) -> Vec<Receipt> {
        let Ok(key) = self.keyring.key(ledger.name()) else { return Vec::new() };
        let publish = async |mut desk: Desk| {
            desk.publish(ledger, confirmations, key.clone()).await.ok().map(|()| desk)
        };
        let desks = join_all(self.recipients(ledger, &key).await.into_iter().map(publish)).await;
        let desks: Vec<_> = desks.into_iter().flatten().collect();
        let latest = ledger.notices().max_by_key(|notice| notice.signed()).map(Notice::id);
        let served = desks.iter().filter(|it| latest.is_some_and(|id| it.ledger.contains(id)));
        let receipts = served.map(|desk| {
            let (synced, connected) = desk.spread;
            Receipt { relay: desk.relay.clone(), synced, connected }
        });
        let receipts = receipts.collect();
        if let Some(hearing) = self.hearings.lock().get_mut(&ledger.id()) {
            hearing.silences.retain(|_| desks.is_empty());
            hearing.desks = desks;
        }
        receipts
    }

    /// Gives the ledger to a relay that has lost it, if no other answers. A rotation in it cannot
    /// wait until the fleet has been heard, because members need the ledger to accept the relay.
    pub(crate) async fn brief_rebuilt_relay(&self, ledger: &Ledger, relay: &RelayRef) {
        let Ok(key) = self.keyring.key(ledger.name()) else { return };
        let silences = self.ask_relays(ledger).await.silences;
        if silences.contains(&(relay.clone(), Silence::UnknownFleet)) {
            let mut desk = Desk::empty(relay.clone(), ledger, key.clone());
            // The next hearing reports a failure.
            let _ = desk.publish(ledger, &[], key).await;
            self.hearings.lock().remove(&ledger.id());
        }
    }

    /// Lists the relays that have answered, or else those that are new to the fleet.
    async fn recipients(&self, ledger: &Ledger, key: &IdentityKey) -> Vec<Desk> {
        let Hearing { mut desks, silences, .. } = self.ask_relays(ledger).await;
        // A relay that has lost its store could not tell what a rotation would undo.
        if ledger.notices().any(Notice::retires_key) {
            return desks;
        }
        let new = silences.into_iter().filter(|(_, silence)| *silence == Silence::UnknownFleet);
        desks.extend(new.map(|(relay, _)| Desk::empty(relay, ledger, key.clone())));
        desks
    }

    fn note_silences(&self, ledger: &Ledger) {
        let hearings = self.hearings.lock();
        let silences = hearings.get(&ledger.id()).into_iter().flat_map(|it| &it.silences);
        let describe = |(relay, silence): &(RelayRef, Silence)| {
            let cause = match silence {
                Silence::Unavailable(cause) => cause,
                Silence::UnknownFleet => "no member has connected to it",
                Silence::UnknownKey => "it does not accept this key",
                Silence::ClockAhead(_) => "this machine's clock is ahead of its",
            };
            format!("relay {}: {cause}", relay.authority())
        };
        self.delivery.lock().silences = silences.map(describe).collect();
    }
}

/// Returns everything that the relays and the daemon have, if any of them knows the fleet.
fn merged(desks: &[Desk], daemon: Option<Ledger>) -> Option<Ledger> {
    let mut all = desks.iter().map(|desk| desk.ledger.clone()).chain(daemon);
    let mut first = all.next()?;
    for other in all {
        first.merge(clock::wall(), other.notices().cloned().collect());
    }
    Some(first)
}

/// Returns a ledger without the rotations and dismissals that `theirs` lacks, without what depends on
/// them, and without what is dated in the future.
pub(crate) fn harmless_part(ledger: &Ledger, theirs: Option<&Ledger>) -> Ledger {
    let is_known = |notice: &Notice| theirs.is_some_and(|it| it.contains(notice.id()));
    let mut part = ledger.clone();
    part.withdraw(|it| (it.retires_key() && !is_known(it)) || is_early(it));
    part
}
