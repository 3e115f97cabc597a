//! Delegates and rotates signing keys.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use homing_api::documents::FleetMembers;
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Apply, Code, HOMING, Plan};
use homing_control::problem::fleet as problem;
use homing_home::identity_file;
use homing_os::{boxed, text_file};
use homing_types::fleet::Body;
use homing_types::{Name, PublicKey, identity};
use zeroize::Zeroizing;

use crate::admin::Admin;
use crate::ending::{Ending, Extent, Retired};
use crate::imports::{self, DelegateFile};
use crate::invitations::{self, admits, closure};
use crate::{inviters, update, view};

/// What a delegate's key can do.
#[derive(Clone, Debug)]
pub enum Powers {
    /// Invite and remove members, and set the policy.
    All,
    /// Only confirm members.
    Confirm {
        /// The tags that those may have.
        tags: Vec<String>,
    },
    /// Only invite members.
    Invite {
        /// The tags that those may have.
        tags: Vec<String>,
        /// The time within which they end.
        lifetime_max: Duration,
    },
}

impl Powers {
    fn delegation(&self, key: PublicKey, name: &Name) -> Result<Body, ApiError> {
        let name = name.clone();
        Ok(match self {
            Self::All => Body::Delegation { key, name },
            Self::Confirm { tags } => Body::Confirmer { key, name, tags: invitations::tags(tags)? },
            Self::Invite { tags, lifetime_max } => {
                Body::Inviter { key, name, limits: inviters::limits(tags, *lifetime_max)? }
            }
        })
    }

    fn describe(&self) -> &'static str {
        match self {
            Self::All => "inviting and removing members, and setting the policy",
            Self::Confirm { .. } => "confirming members with these tags",
            Self::Invite { .. } => "inviting members with these tags",
        }
    }
}

impl Admin<'_> {
    /// Creates a delegate key at `path`, unless that file has this delegate's key already.
    #[boxed]
    pub async fn delegate(
        &self,
        fleet: Option<&str>,
        name: &Name,
        powers: &Powers,
        path: &Path,
        apply: &Apply,
    ) -> Result<FleetChange, ApiError> {
        let _turn = self.take_turn().await?;
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;

        let mut plan = Plan::on(&ledger.delegates().collect::<Vec<_>>());
        if let Some(key) = stored_key(path) {
            let wanted = powers.delegation(key, name)?;
            if ledger.delegates().any(|(delegate, _)| *delegate == key)
                && ledger.authority().any(|notice| *notice.body() == wanted)
            {
                let change = if apply.dry_run {
                    view::change(&ledger)
                } else {
                    self.publish(&ledger).await?
                };
                return Ok(self.applied(plan, change));
            }
        }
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

        let key = identity_file::generate();
        let delegation = powers.delegation(key.public(), name)?;
        plan.change(format!("add delegate {name}, and write its key to {}", path.display()));
        plan.gains.push(format!("whoever has that file: {}", powers.describe()));
        if matches!(powers, Powers::Confirm { tags } if tags.is_empty()) {
            plan.warnings
                .push("without --tag, it can only confirm members that have no tags".into());
        }
        if !plan.goes_ahead(apply)? {
            return Ok(self.planned(plan, &ledger));
        }

        let failed = |error| problem::of_file(path, &error);
        let dir = path.parent().unwrap_or(Path::new("."));
        let mut draft = tempfile::NamedTempFile::new_in(dir).map_err(failed)?;
        self.keyring.sign(&mut ledger, |_| delegation)?;
        let file = serde_json::json!(DelegateFile {
            key: identity::to_json(&key).parse().expect("a key file is JSON"),
            update: update::encode(ledger.notices()),
        });
        writeln!(draft, "{file:#}").and_then(|()| draft.as_file().sync_all()).map_err(failed)?;
        draft.persist_noclobber(path).map_err(|e| failed(e.error))?;
        Ok(self.applied(plan, self.publish(&ledger).await?))
    }

    /// Replaces the fleet key. The fleet's ID and everything that is known here stay valid, except
    /// that the invitations with a label are closed.
    #[boxed]
    pub async fn rotate(
        &self,
        fleet: Option<&str>,
        apply: &Apply,
    ) -> Result<(FleetChange, Extent), ApiError> {
        let _turn = self.take_turn().await?;
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;
        self.require_complete(ledger.name())?;
        let (roster, root) = (self.roster(&ledger).await?, ledger.root());
        let mut ending = Ending::new(ledger, &roster);
        ending.retires = Some(Retired::FleetKey);
        ending.retained = self.keyring.confirmations(&ending.ledger)?;
        ending.retain(
            &roster,
            &self.signed_roster(&ending.ledger).await?.unwrap_or_default(),
            root,
        );
        self.close_labelled(&mut ending, &roster)?;
        if !roster.complete {
            ending.needs_review = true;
            ending.warnings.push(
                "the fleet has not been heard, so the new key is published only once it has; an \
                 export or a token from this machine publishes it earlier, and then undoes what a \
                 copy of the key has signed elsewhere"
                    .to_owned(),
            );
        }
        self.end(ending, apply).await
    }

    /// Closes the invitations whose tokens a thief of the present key could make.
    fn close_labelled(&self, ending: &mut Ending, roster: &FleetMembers) -> Result<(), ApiError> {
        let key = self.keyring.key(ending.ledger.name())?;
        for (notice, invitation) in ending.ledger.invitations() {
            let Some(label) = &invitation.label else { continue };
            if label.secret(&key).public() != invitation.key
                || !admits(&ending.ledger, &invitation.key)
            {
                continue;
            }

            // A closure must list the members that stay.
            let name = &label.name;
            if !roster.complete {
                ending.warnings.push(format!(
                    "the earlier key can still make the token of invitation {name}; once the fleet \
                     is heard: {HOMING} fleet close {name}"
                ));
                continue;
            }
            ending.bodies.extend(closure(notice, roster, &[]));
            ending.closed.push(invitation.key);
            ending.warnings.push(format!(
                "this also closes invitation {name}, because the earlier key can make its token; \
                 its members stay, and the same `fleet invite` makes a new one"
            ));
        }
        Ok(())
    }
}

/// Returns the delegate's key in a file, if there is one.
fn stored_key(path: &Path) -> Option<PublicKey> {
    let text = Zeroizing::new(text_file::read(path, update::BYTES_MAX).ok()?);
    Some(imports::parse(&text).ok()?.0?.public())
}
