//! Imports updates and delegate keys, after finding out what they would undo.

use homing_api::fleet_admin::{CheckUpdate, FleetLosses};
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, HOMING};
use homing_control::problem::fleet as problem;
use homing_os::boxed;
use homing_types::fleet::Ledger;
use homing_types::{IdentityKey, identity};
use serde::{Deserialize, Serialize};

use crate::admin::{Admin, expect_fleet};
use crate::{clock, losses, roster, update};

/// The file that carries a delegate key to another machine.
#[derive(Serialize, Deserialize)]
pub(crate) struct DelegateFile {
    pub(crate) key: serde_json::Value,
    pub(crate) update: String,
}

/// An import that has been examined, and that [`Admin::finish_import`] performs.
#[derive(Debug)]
pub struct Import {
    /// What is in force here and would be undone.
    pub undone: FleetLosses,
    /// What the update holds, but is void here because its signer was revoked or replaced.
    pub left_out: FleetLosses,
    /// Whether to sign that again. It is off at first, because a thief may have signed it.
    pub signs_left_out: bool,
    /// Whether the keyring's key can sign removals, revocations and the policy again.
    pub can_repair: bool,
    /// Whether it is the fleet key, which can also keep confirmations.
    pub has_fleet_key: bool,
    update: Ledger,
    before: Ledger,
    new_key: Option<IdentityKey>,
    is_stored: bool,
}

impl Admin<'_> {
    /// Imports an update or the contents of a delegate key file, unless that undoes something.
    #[boxed]
    pub async fn import(&self, text: &str) -> Result<FleetChange, ApiError> {
        self.import_for(None, text).await
    }

    /// Works like [`Admin::import`], but refuses a text that is not for `fleet`.
    #[boxed]
    pub async fn import_for(
        &self,
        fleet: Option<&str>,
        text: &str,
    ) -> Result<FleetChange, ApiError> {
        self.finish_import(&self.plan_import(fleet, text).await?, false).await
    }

    /// Examines an update or the contents of a delegate key file, and changes nothing.
    #[boxed]
    pub async fn plan_import(&self, fleet: Option<&str>, text: &str) -> Result<Import, ApiError> {
        let (key, update) = parse(text)?;
        expect_fleet(&update, fleet)?;
        let is_stored = self.keyring.ledgers()?.iter().any(|stored| stored.id() == update.id());
        if key.is_none() && !is_stored && self.daemon.is_none() {
            let error = ApiError::new(Code::DaemonNotRunning, "the daemon is not running");
            return Err(error.hint(format!("{HOMING} up")));
        }
        let known = self.ledgers().await?.into_iter().find(|known| known.id() == update.id());
        let before = known.unwrap_or_else(|| update.clone());
        let mut after = before.clone();
        after.merge(clock::wall(), update.notices().cloned().collect());
        if key.as_ref().is_some_and(|key| losses::is_dismissed(&after, key.public())) {
            return Err(ApiError::new(Code::PermissionDenied, "this delegate key was revoked")
                .hint("on the machine with the fleet key: homing fleet delegate NAME"));
        }
        let mut undone = losses::between(&before, &after, &[]);
        if let Some(daemon) = self.daemon {
            // Only the daemon knows the members. If it cannot answer, publishing checks again.
            let request = CheckUpdate { update: update::encode(after.notices()) };
            let checked = daemon.check_fleet_update(&request).await.ok();
            undone = checked.filter(|losses| !losses.members.is_empty()).unwrap_or(undone);
        }
        let stored_key = self.keyring.public_key(&update).filter(|_| is_stored);
        let signer = key.as_ref().map(IdentityKey::public).or(stored_key);
        Ok(Import {
            undone,
            left_out: losses::left_out(&update, &after),
            signs_left_out: false,
            can_repair: signer.is_some_and(|key| after.may_administer(key)),
            has_fleet_key: signer == Some(after.root()),
            new_key: key.filter(|key| Some(key.public()) != stored_key),
            update,
            before,
            is_stored,
        })
    }

    /// Stores and publishes an import. It fails with `would_undo` if it undoes something, unless it
    /// is `confirmed`; in that case the keyring's key signs again whatever it can.
    #[boxed]
    pub async fn finish_import(
        &self,
        import: &Import,
        confirmed: bool,
    ) -> Result<FleetChange, ApiError> {
        let Import { undone, update, before, new_key, .. } = import;
        if !confirmed && !undone.descriptions.is_empty() {
            return Err(problem::would_undo(update.name(), undone, import.can_repair));
        }
        if let Some(key) = new_key {
            self.keyring.import(key, update, before)?;
        } else if !import.is_stored {
            return self.send(update, &[], confirmed).await;
        }
        let mut ledger = before.clone();
        self.keyring.edit(&mut ledger, |signer| {
            signer.merge(update)?;
            if confirmed {
                let ids = undone.confirmations.iter().filter_map(|text| roster::decode_id(text));
                signer.make_good(before, &ids.collect::<Vec<_>>())?;
            }
            if import.signs_left_out {
                signer.repair(update)?;
            }
            signer.make_room();
            Ok(())
        })?;
        let change = if confirmed && self.daemon.is_some() {
            self.send(&ledger, &[], true).await?
        } else {
            self.publish(&ledger).await?
        };
        let is_new = new_key.is_some() || ledger.digest() != before.digest();
        Ok(FleetChange { changed: is_new || (change.published && change.changed), ..change })
    }
}

fn parse(text: &str) -> Result<(Option<IdentityKey>, Ledger), ApiError> {
    let Ok(file) = serde_json::from_str::<DelegateFile>(text) else {
        return Ok((None, update::ledger(text)?));
    };
    let key = identity::from_json(&file.key.to_string()).map_err(|error| {
        ApiError::new(Code::IdentityInvalid, "the delegate key is damaged")
            .why(error.to_string())
            .hint("copy the file again")
    })?;
    Ok((Some(key), update::ledger(&file.update)?))
}
