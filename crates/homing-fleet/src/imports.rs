//! Imports updates and delegate keys, after finding out what they would undo.

use homing_api::fleet_admin::{CheckUpdate, FleetLosses};
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Apply, Code, HOMING, Plan, words};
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

/// An import that has been examined.
struct Import {
    /// What is in force here and would be undone.
    undone: FleetLosses,
    /// What the update holds, but is void here because its signer was revoked or replaced.
    left_out: FleetLosses,
    /// Whether the keyring's key can sign removals, revocations and the policy again.
    can_repair: bool,
    /// Whether it is the fleet key, which can also keep confirmations.
    has_fleet_key: bool,
    /// Whether the keyring or the daemon lacks something of it.
    has_news: bool,
    update: Ledger,
    before: Ledger,
    new_key: Option<IdentityKey>,
    is_stored: bool,
}

impl Admin<'_> {
    /// Imports an update or the contents of a delegate key file, which must be for `fleet`.
    ///
    /// With consent to what it undoes, the keyring's key signs that again as far as it can. What a
    /// revoked key has signed is adopted only with `sign_again`, because that may be a thief's.
    #[boxed]
    pub async fn import(
        &self,
        fleet: Option<&str>,
        text: &str,
        sign_again: bool,
        apply: &Apply,
    ) -> Result<FleetChange, ApiError> {
        let import = self.examine(fleet, text).await?;
        let signs_left_out = sign_again && import.can_repair;
        let mut plan = import.plan(signs_left_out);
        let goes_ahead = plan.goes_ahead(apply).map_err(|error| match error.code {
            Code::WouldUndo => {
                problem::would_undo(import.update.name(), &import.undone, import.can_repair)
            }
            _ => error,
        })?;
        if !goes_ahead {
            return Ok(self.planned(plan, &import.before));
        }

        let change = self.store(&import, signs_left_out, apply.force).await?;
        plan.changed = change.changed;
        Ok(self.applied(plan, change))
    }

    #[boxed]
    async fn examine(&self, fleet: Option<&str>, text: &str) -> Result<Import, ApiError> {
        let (key, update) = parse(text)?;
        expect_fleet(&update, fleet)?;
        let is_stored = self.keyring.ledgers()?.iter().any(|stored| stored.id() == update.id());
        if key.is_none() && !is_stored && self.daemon.is_none() {
            let error = ApiError::new(Code::DaemonNotRunning, "the daemon is not running");
            return Err(error.hint(format!("{HOMING} up")));
        }

        // The merge is tried on a copy, so nothing is stored before its effect is known.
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
        let followed = self.daemon_ledger(update.id()).await?;
        let is_news_to_daemon = self.daemon.is_some()
            && followed.is_none_or(|theirs| after.notices().any(|it| !theirs.contains(it.id())));
        Ok(Import {
            has_news: is_news_to_daemon || after.digest() != before.digest(),
            undone,
            left_out: losses::left_out(&update, &after),
            can_repair: signer.is_some_and(|key| after.may_administer(key)),
            has_fleet_key: signer == Some(after.root()),
            new_key: key.filter(|key| Some(key.public()) != stored_key),
            update,
            before,
            is_stored,
        })
    }

    /// Stores and publishes an import.
    #[boxed]
    async fn store(
        &self,
        import: &Import,
        signs_left_out: bool,
        confirmed: bool,
    ) -> Result<FleetChange, ApiError> {
        let Import { undone, update, before, new_key, .. } = import;
        // Without a key or a stored ledger, there is nothing to sign and the update is passed on.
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
            if signs_left_out {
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

impl Import {
    fn plan(&self, signs_left_out: bool) -> Plan {
        let mut plan = Plan::on(&self.before.digest().0);
        let fleet = self.update.name();
        if self.new_key.is_some() {
            plan.change(format!("store a delegate's key for fleet {fleet}"));
        }
        if self.has_news || !self.undone.descriptions.is_empty() {
            plan.change(format!("import and publish changes to fleet {fleet}"));
        }

        if !self.undone.descriptions.is_empty() {
            let what = self.undone.descriptions.join("; ");
            let kept = if self.has_fleet_key { self.undone.confirmations.len() } else { 0 };
            match self.undone.members.len() - kept {
                _ if !self.can_repair => plan.warnings.push(format!("this undoes {what}")),
                0 => plan.notes.push(format!("signed again: {what}")),
                lost => plan.warnings.push(format!(
                    "this affects {what}. This key cannot keep {}, and signs the rest again",
                    words::count(lost, "membership")
                )),
            }
            plan.undoes.clone_from(&self.undone.descriptions);
        }

        let left_out = self.left_out.descriptions.join("; ");
        if !left_out.is_empty() && signs_left_out {
            plan.change("adopt what a revoked or replaced key has signed");
            plan.notes.push(format!("signed again: {left_out}"));
        } else if !left_out.is_empty() {
            let advice =
                if self.can_repair { ". To adopt them, repeat with --sign-again" } else { "" };
            plan.warnings.push(format!(
                "left out, because a revoked or replaced key signed them: {left_out}{advice}"
            ));
        }
        plan
    }
}

pub(crate) fn parse(text: &str) -> Result<(Option<IdentityKey>, Ledger), ApiError> {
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
