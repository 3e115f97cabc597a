//! Delegates, rotates and imports signing keys, and summarises what they have signed.

use std::io::Write;
use std::path::Path;

use homing_api::fleets::{
    FleetChange, FleetDelegate, FleetDetails, FleetRemoval, InvitationStatus,
};
use homing_api::{ApiError, Code, HOMING, Schema, Stamp};
use homing_base::fleet::{Body, Invitation};
use homing_base::{Name, identity};
use serde::{Deserialize, Serialize};

use super::admin::{Admin, expect_fleet};
use super::{update, view};
use crate::handles::problem::fleet as problem;
use crate::resources::identity_file;

/// The file that carries a delegate key to another machine.
#[derive(Serialize, Deserialize)]
struct DelegateFile {
    key: serde_json::Value,
    update: String,
}

impl Admin<'_> {
    /// Creates a delegate key at `path` that can invite and remove members and set the policy.
    pub async fn delegate(
        &self,
        fleet: Option<&str>,
        name: &Name,
        path: &Path,
    ) -> Result<FleetChange, ApiError> {
        let mut ledger = self.ledger(fleet).await?;
        if ledger.delegates().any(|(_, other)| other == name) {
            let message = format!("fleet {} already has a delegate {name}", ledger.name());
            return Err(ApiError::new(Code::AlreadyExists, message)
                .hint(format!("choose another name, or revoke it: {HOMING} fleet revoke {name}")));
        }
        if path.exists() {
            let message = format!("{} already exists", path.display());
            return Err(
                ApiError::new(Code::AlreadyExists, message).hint("choose another file with --to")
            );
        }
        let failed = |error| problem::of_file(path, &error);
        let dir = path.parent().unwrap_or(Path::new("."));
        let mut draft = tempfile::NamedTempFile::new_in(dir).map_err(failed)?;
        let key = identity_file::generate();
        let delegation = Body::Delegation { key: key.public(), name: name.clone() };
        self.keyring.sign(&mut ledger, |_| delegation)?;
        let file = serde_json::json!(DelegateFile {
            key: identity::to_json(&key).parse().expect("a key file is JSON"),
            update: update::encode(ledger.notices()),
        });
        writeln!(draft, "{file:#}").and_then(|()| draft.as_file().sync_all()).map_err(failed)?;
        draft.persist_noclobber(path).map_err(|e| failed(e.error))?;
        self.publish(&ledger).await
    }

    /// Replaces the fleet key. The fleet's ID and everything that is known here stay valid.
    pub async fn rotate(&self, fleet: Option<&str>) -> Result<FleetChange, ApiError> {
        let mut ledger = self.ledger(fleet).await?;
        self.keyring.rotate(&mut ledger)?;
        self.publish(&ledger).await
    }

    /// Imports an update or the contents of a delegate key file.
    pub async fn import(&self, text: &str) -> Result<FleetChange, ApiError> {
        self.import_for(None, text).await
    }

    /// Works like [`Admin::import`], but refuses a text that is not for `fleet`.
    pub async fn import_for(
        &self,
        fleet: Option<&str>,
        text: &str,
    ) -> Result<FleetChange, ApiError> {
        if let Ok(file) = serde_json::from_str::<DelegateFile>(text) {
            let key = identity::from_json(&file.key.to_string()).map_err(|error| {
                ApiError::new(Code::IdentityInvalid, "the delegate key is damaged")
                    .why(error.to_string())
                    .hint("copy the file again")
            })?;
            let ledger = update::ledger(&file.update)?;
            expect_fleet(&ledger, fleet)?;
            let stored = identity_file::load(&self.keyring.key_file(ledger.name()));
            let changed = !stored.is_ok_and(|stored| stored.public() == key.public());
            if changed {
                self.keyring.add(&key, &ledger)?;
            }
            return Ok(FleetChange { changed, ..self.publish(&ledger).await? });
        }
        let mut ledger = update::ledger(text)?;
        expect_fleet(&ledger, fleet)?;
        if self.keyring.ledgers()?.iter().any(|stored| stored.id() == ledger.id()) {
            self.keyring.merge(&mut ledger)?;
        } else if self.daemon.is_none() {
            let error = ApiError::new(Code::DaemonNotRunning, "the daemon is not running");
            return Err(error.hint(format!("{HOMING} up")));
        }
        self.publish(&ledger).await
    }

    /// Lists a fleet's keys, invitations and removals.
    pub async fn details(&self, fleet: Option<&str>) -> Result<FleetDetails, ApiError> {
        let ledger = self.ledger(fleet).await?;
        let uses = match self.daemon {
            Some(daemon) => daemon.ledgers().await?.uses,
            None => std::collections::BTreeMap::new(),
        };
        let status = |invitation: &Invitation| InvitationStatus {
            invitation: view::invitation(&ledger, invitation),
            revoked: ledger.is_revoked(&invitation.key),
            used: uses.get(&invitation.key.to_string()).copied(),
        };
        let delegates =
            ledger.delegates().map(|(key, name)| FleetDelegate { key: *key, name: name.clone() });
        let removals =
            ledger.removals().map(|(node_id, at)| FleetRemoval { node_id, at: Stamp(at) });
        Ok(FleetDetails {
            schema: Schema::new(),
            name: ledger.name().clone(),
            id: ledger.id().to_string(),
            key: ledger.root(),
            delegates: delegates.collect(),
            invitations: ledger.invitations().map(|(_, invitation)| status(invitation)).collect(),
            removals: removals.collect(),
        })
    }
}
