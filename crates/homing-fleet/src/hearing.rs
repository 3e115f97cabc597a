//! Hears from the fleet before anything is signed, so that no change rests on an outdated ledger.
//!
//! The relays are asked directly, with or without a daemon. Where none answers, a daemon that has a
//! link to the fleet stands in for them.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use homing_api::{ApiError, Code, HOMING, words};
use homing_core::io::RosterEntry;
use homing_os::boxed;
use homing_types::fleet::{FleetId, Ledger, Notice};
use homing_types::{IdentityKey, Name, RelayRef, Wall};
use tokio::time::timeout;

use crate::admin::Admin;
use crate::desk::client::{Desk, Hearing, Silence};
use crate::{announcements, clock, roster, update};

/// How long the other relays are awaited after the first has answered.
const GRACE: Duration = Duration::from_millis(300);
/// How long an answer serves the next step of a command. An editor may be open between two steps.
const FRESH: Duration = Duration::from_secs(3);

impl Admin<'_> {
    /// Brings a ledger up to date before it is changed, and stores it.
    ///
    /// It fails if the key is missing or has been replaced, or if this machine's clock is ahead. A
    /// fleet that cannot be reached is not an error, because signing offline stays possible.
    #[boxed]
    pub(crate) async fn hear(&self, ledger: &mut Ledger) -> Result<(), ApiError> {
        self.keyring.merge(ledger)?;
        for (relay, silence) in self.ask_relays(ledger).await.silences {
            match silence {
                Silence::Unavailable(_) | Silence::UnknownFleet => {}
                Silence::UnknownKey => return Err(key_refused(ledger.name())),
                Silence::ClockAhead(theirs) => return Err(clock_ahead(&relay, theirs)),
            }
        }
        self.catch_up(ledger).await.map(drop)
    }

    /// Asks the fleet's relays for their ledgers, unless they have just answered.
    pub(crate) async fn ask_relays(&self, ledger: &Ledger) -> Hearing {
        let known = self.hearings.lock().get(&ledger.id()).cloned();
        if let Some(known) = known.filter(|it| clock::since_boot().since(it.at) < FRESH) {
            return known;
        }

        let mut asking = FuturesUnordered::new();
        if let Ok(key) = self.keyring.key(ledger.name())
            && self.is_online
        {
            let mut relays = ledger.relays();
            if relays.is_empty() {
                relays.clone_from(&self.configured_relays);
            }
            relays.retain(|relay| !relay.is_among(&self.public_relays));
            for relay in relays {
                let opened = open_desk(relay.clone(), ledger, key.clone());
                asking.push(async move { opened.await.map_err(|silence| (relay, silence)) });
            }
        }

        // One answer is enough to go on, so a relay that is down delays only by the grace period.
        let mut desks = Vec::new();
        let mut silences = Vec::new();
        while desks.is_empty() {
            match asking.next().await {
                Some(Ok(desk)) => desks.push(desk),
                Some(Err(silence)) => silences.push(silence),
                None => break,
            }
        }
        let others = async {
            while let Some(answer) = asking.next().await {
                desks.extend(answer);
            }
        };
        let _ = timeout(GRACE, others).await;

        // The failures matter to the user only if no relay has answered.
        silences.retain(|_| desks.is_empty());
        let hearing = Hearing { desks, silences, at: clock::since_boot() };
        self.hearings.lock().insert(ledger.id(), hearing.clone());
        hearing
    }

    /// Returns the relays that have answered during this command, without asking any.
    pub(crate) fn desks(&self, fleet: FleetId) -> Vec<Desk> {
        self.hearings.lock().get(&fleet).map_or_default(|it| it.desks.clone())
    }

    /// Returns the ledger of the running daemon, if that follows the fleet.
    pub(crate) async fn daemon_ledger(&self, fleet: FleetId) -> Result<Option<Ledger>, ApiError> {
        let Some(daemon) = self.daemon else { return Ok(None) };
        for text in daemon.export_fleets().await?.updates {
            let ledger = update::ledger(&text)?;
            if ledger.id() == fleet {
                return Ok(Some(ledger));
            }
        }
        Ok(None)
    }

    /// Lists the members according to the relays that have answered, or else according to a daemon
    /// that has heard from the fleet.
    #[boxed]
    pub(crate) async fn signed_roster(
        &self,
        ledger: &Ledger,
    ) -> Result<Option<Vec<RosterEntry>>, ApiError> {
        if let Some(entries) = self.relay_roster(ledger).await {
            return Ok(Some(entries));
        }
        let Some(daemon) = self.daemon else { return Ok(None) };
        let listed = match daemon.fleet_memberships(Some(&ledger.id().to_string())).await {
            Ok(listed) if listed.complete => listed,
            Ok(_) => return Ok(None),
            Err(error) if error.code == Code::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let theirs = self.daemon_ledger(ledger.id()).await?;
        Ok(Some(roster::decode(theirs.as_ref().unwrap_or(ledger), &listed)))
    }

    /// Lists the members according to the first relay that has answered, and does so again.
    pub(crate) async fn relay_roster(&self, ledger: &Ledger) -> Option<Vec<RosterEntry>> {
        let mut desks = self.desks(ledger.id());
        desks.sort_by_key(|desk| desk.is_incomplete);
        for desk in desks {
            if let Ok(entries) = desk.members(ledger).await {
                return Some(entries);
            }
        }
        None
    }

    /// Adds the notices that the relays have, without storing them. A command that only reads
    /// needs this where no daemon keeps the ledger current.
    pub(crate) async fn refresh(&self, ledger: &mut Ledger) {
        for desk in self.ask_relays(ledger).await.desks {
            let notices: Vec<Notice> = desk.ledger.notices().cloned().collect();
            ledger.merge(clock::wall().after(desk.lag), notices);
        }
    }
}

/// Opens a relay's desk, also if another signer has listed a new certificate for it.
async fn open_desk(relay: RelayRef, ledger: &Ledger, key: IdentityKey) -> Result<Desk, Silence> {
    let began = clock::since_boot();
    let opened = Desk::open(relay.clone(), ledger, key.clone()).await;
    if matches!(opened, Err(Silence::Unavailable(_)))
        && let Some(next) = announcements::successor(ledger, &relay, Wall::default(), began).await
    {
        return Desk::open(next, ledger, key).await;
    }
    opened
}

/// Returns the error for a key that the fleet has ended.
pub(crate) fn key_refused(fleet: &Name) -> ApiError {
    ApiError::new(Code::PermissionDenied, format!("fleet {fleet} no longer accepts this key"))
        .why("it was revoked, or the fleet key has been replaced since this copy was made")
        .hint(format!(
            "restore a later backup: {HOMING} key restore FILE; or, on the machine with the fleet \
             key: homing fleet delegate NAME"
        ))
}

fn clock_ahead(relay: &RelayRef, theirs: Wall) -> ApiError {
    let lead = words::duration(clock::wall().since(theirs));
    let message = format!("this machine's clock is {lead} ahead of relay {}", relay.authority());
    ApiError::new(Code::Usage, message)
        .why("nothing was signed, because the fleet would refuse it")
        .hint("correct the wrong clock: timedatectl set-ntp true; or sign with --offline")
}
