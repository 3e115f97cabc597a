//! Delegates and rotates signing keys.

use std::io::Write;
use std::path::Path;

use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, HOMING};
use homing_control::problem::fleet as problem;
use homing_home::identity_file;
use homing_os::boxed;
use homing_types::fleet::{Body, Ledger};
use homing_types::{Name, PublicKey, identity};

use crate::admin::Admin;
use crate::imports::DelegateFile;
use crate::invitations::tags;
use crate::removals::{Plan, Retired};
use crate::update;

impl Admin<'_> {
    /// Creates a delegate key at `path` that can invite and remove members and set the policy.
    #[boxed]
    pub async fn delegate(
        &self,
        fleet: Option<&str>,
        name: &Name,
        path: &Path,
    ) -> Result<FleetChange, ApiError> {
        let delegation = |key| Body::Delegation { key, name: name.clone() };
        self.add_delegate(self.ledger(fleet).await?, name, path, delegation).await
    }

    /// Creates a delegate key at `path` that can only confirm members whose tags are all `allowed`.
    #[boxed]
    pub async fn delegate_confirming(
        &self,
        fleet: Option<&str>,
        name: &Name,
        allowed: &[String],
        path: &Path,
    ) -> Result<FleetChange, ApiError> {
        let tags = tags(allowed)?;
        let delegation = |key| Body::Confirmer { key, name: name.clone(), tags };
        self.add_delegate(self.ledger(fleet).await?, name, path, delegation).await
    }

    pub(crate) async fn add_delegate(
        &self,
        mut ledger: Ledger,
        name: &Name,
        path: &Path,
        delegation: impl FnOnce(PublicKey) -> Body,
    ) -> Result<FleetChange, ApiError> {
        self.hear(&mut ledger).await?;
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
        self.keyring.sign(&mut ledger, |_| delegation(key.public()))?;
        let file = serde_json::json!(DelegateFile {
            key: identity::to_json(&key).parse().expect("a key file is JSON"),
            update: update::encode(ledger.notices()),
        });
        writeln!(draft, "{file:#}").and_then(|()| draft.as_file().sync_all()).map_err(failed)?;
        draft.persist_noclobber(path).map_err(|e| failed(e.error))?;
        self.publish(&ledger).await
    }

    /// Replaces the fleet key. The fleet's ID and everything that is known here stay valid.
    #[boxed]
    pub async fn rotate(&self, fleet: Option<&str>) -> Result<FleetChange, ApiError> {
        self.carry_out(&self.plan_rotation(fleet).await?).await
    }

    /// Works out what [`Admin::rotate`] does.
    #[boxed]
    pub async fn plan_rotation(&self, fleet: Option<&str>) -> Result<Plan, ApiError> {
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;
        self.require_complete(ledger.name())?;
        let (roster, root) = (self.roster(&ledger).await?, ledger.root());
        let mut plan = Plan::new(ledger, &roster);
        plan.retires = Some(Retired::FleetKey);
        plan.retained = self.keyring.confirmations(&plan.ledger)?;
        plan.retain(&roster, &self.signed_roster(&plan.ledger).await?.unwrap_or_default(), root);
        if !roster.complete {
            plan.warnings.push(
                "the fleet has not been heard, so the new key is published only once it has; an \
                 export or a token from this machine publishes it earlier, and then undoes what a \
                 copy of the key has signed elsewhere"
                    .to_owned(),
            );
        }
        Ok(plan)
    }
}
