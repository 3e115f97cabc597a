//! Says who has signed what, and keeps the policies that the ledger has replaced.

use std::collections::BTreeMap;

use homing_api::fleet_upkeep::{FleetHistory, SignedChange};
use homing_api::{ApiError, Code, HOMING, Stamp, words};
use homing_os::{boxed, text_file};
use homing_types::fleet::limits::NOTICE_BYTES_MAX;
use homing_types::fleet::{Body, Invitation, Ledger, NamePattern, Notice, RelayEntry, short_key};
use homing_types::{Name, NodeId, PublicKey};

use crate::admin::Admin;
use crate::keyring::{self, Keyring};
use crate::{confirmations, policy_file, update};

/// The file with the policies that this keyring has seen, oldest first, in the form of an update.
const POLICIES: &str = "policies";
const POLICIES_MAX: usize = 32;
const POLICIES_BYTES_MAX: u64 = (2 * POLICIES_MAX * NOTICE_BYTES_MAX) as u64;
/// The members that a summary names.
const NAMED_MAX: usize = 3;

/// The present name of each member.
type Names = BTreeMap<NodeId, Name>;

impl Admin<'_> {
    /// Lists the changes in the ledger and the earlier policies, with their signers.
    #[boxed]
    pub async fn history(&self, fleet: Option<&str>) -> Result<FleetHistory, ApiError> {
        let ledger = self.ledger(fleet).await?;
        let mut notices = self.keyring.policies(ledger.name());
        notices.retain(|notice| notice.fleet() == ledger.id() && !ledger.contains(notice.id()));
        notices.extend(ledger.notices().cloned());
        notices.sort_by_key(Notice::signed);
        // The names only make the list easier to read, so it does not depend on them.
        let members = self.roster(&ledger).await.map_or_default(|it| it.members);
        let names: Names = members
            .iter()
            .filter_map(|it| Some((it.node_id, it.membership.name.clone()?)))
            .collect();
        let mut history = FleetHistory::default();
        let confirmations = self.assigning_confirmations(&ledger).await;
        let describe = |notice| {
            let mut change = describe(&ledger, &names, notice)?;
            change.summary.extend(assigned(notice, &confirmations));
            Some(change)
        };
        history.changes = notices.iter().filter_map(describe).collect();
        Ok(history)
    }

    /// Gathers the confirmations that may hold the values of a reassignment, which the ledger lacks:
    /// those that this keyring has signed, and those in use.
    async fn assigning_confirmations(&self, ledger: &Ledger) -> Vec<Notice> {
        if !ledger.notices().any(|it| matches!(it.body(), Body::Reassignment { .. })) {
            return Vec::new();
        }
        let mut all =
            self.keyring.listed_notices(ledger.name(), confirmations::FILE).unwrap_or_default();
        for entry in self.whole_roster(ledger).await.unwrap_or_default() {
            all.push(entry.membership.notice().clone());
            all.extend(entry.pending);
        }
        all
    }

    /// Returns the version and the text of an earlier policy; by default, the one before the current.
    #[boxed]
    pub async fn earlier_policy(
        &self,
        fleet: Option<&str>,
        version: Option<u32>,
    ) -> Result<(u32, String), ApiError> {
        let ledger = self.ledger(fleet).await?;
        let current = ledger.policy().map_or(0, |(version, _)| version);
        if version.is_none() && current <= 1 {
            let message = format!("fleet {} has no earlier policy", ledger.name());
            return Err(ApiError::new(Code::NotFound, message)
                .hint(format!("to change this one: {HOMING} fleet policy edit")));
        }
        let wanted = version.unwrap_or(current.saturating_sub(1));
        let mut changes = self.history(fleet).await?.changes.into_iter().rev();
        let found = changes.find(|change| change.policy_version == Some(wanted));
        found.and_then(|change| Some((wanted, change.policy?))).ok_or_else(|| {
            let fleet = ledger.name();
            ApiError::new(
                Code::NotFound,
                format!("policy {wanted} of fleet {fleet} is not known here"),
            )
            .why(format!(
                "a key's directory keeps the last {POLICIES_MAX} policies that it has seen"
            ))
            .hint(format!("{HOMING} fleet log {fleet}"))
        })
    }
}

impl Keyring {
    /// Reads the stored policies. They are only a convenience, so a damaged file counts as empty.
    pub(crate) fn policies(&self, fleet: &Name) -> Vec<Notice> {
        let text = text_file::read(&self.file(fleet, POLICIES), POLICIES_BYTES_MAX).ok();
        text.and_then(|text| update::decode(&text).ok()).unwrap_or_default()
    }

    /// Stores the ledger's policies, which it will drop when they are replaced.
    pub(crate) fn remember_policies(&self, ledger: &Ledger) -> Result<(), ApiError> {
        let mut known = self.policies(ledger.name());
        let is_new = |notice: &&Notice| notice.policy().is_some() && !known.contains(notice);
        let new: Vec<_> = ledger.notices().filter(is_new).cloned().collect();
        if new.is_empty() {
            return Ok(());
        }
        known.extend(new);
        let latest = &known[known.len().saturating_sub(POLICIES_MAX)..];
        keyring::write(&self.file(ledger.name(), POLICIES), &update::encode(latest.iter()))
    }
}

fn describe(ledger: &Ledger, names: &Names, notice: &Notice) -> Option<SignedChange> {
    let key = notice.signer();
    let mut change = SignedChange::new(
        Stamp(notice.signed()),
        key,
        signer(ledger, key),
        summary(ledger, names, notice)?,
    );
    change.delegate = keyring::delegate_name(ledger, key);
    if let Some((version, policy)) = notice.policy() {
        change.policy_version = Some(version);
        change.policy = Some(policy_file::print(policy));
    }
    Some(change)
}

fn was_root(ledger: &Ledger, key: PublicKey) -> bool {
    ledger.authority().any(|it| matches!(it.body(), Body::Rotation { .. }) && it.signer() == key)
}

/// Returns whether `key` is `own`, or a fleet key that has been rotated into it.
pub(crate) fn is_own(ledger: &Ledger, own: Option<PublicKey>, key: PublicKey) -> bool {
    own == Some(key) || (own == Some(ledger.root()) && was_root(ledger, key))
}

/// Names the holder of a key, for display.
pub(crate) fn signer(ledger: &Ledger, key: PublicKey) -> String {
    match keyring::delegate_name(ledger, key) {
        _ if key == ledger.root() => "fleet key".to_owned(),
        _ if was_root(ledger, key) => "earlier fleet key".to_owned(),
        Some(name) if ledger.delegates().any(|(other, _)| *other == key) => name.to_string(),
        Some(name) => format!("{name} (revoked)"),
        None => format!("key {}", short_key(&key)),
    }
}

/// Says what a notice does. Returns `None` for one that only serves other notices.
fn summary(ledger: &Ledger, names: &Names, notice: &Notice) -> Option<String> {
    Some(match notice.body() {
        Body::Rotation { key, .. } => format!("replaced the fleet key by {}", short_key(key)),
        Body::Dismissal { key, .. } => {
            let name = keyring::delegate_name(ledger, *key)
                .map_or(short_key(key), |name| name.to_string());
            format!("revoked delegate {name}")
        }
        Body::Retirement { key } => {
            format!("retired the relay key {}, whose members stay", short_key(key))
        }
        Body::Delegation { name, .. } => format!("added delegate {name}"),
        Body::Inviter { name, limits, .. } => {
            format!("let {name} {}", crate::key_limits::describe(limits))
        }
        Body::Confirmer { key, name, .. } => {
            let mut grants = ledger.notices().filter(
                |other| matches!(other.body(), Body::Confirmer { key: same, .. } if same == key),
            );
            grants.next().filter(|first| *first == notice)?;
            format!("let {name} confirm members")
        }
        Body::Invitation(invitation) if notice.signed() > notice.issued() => {
            format!("extended invitation {}", short_key(&invitation.key))
        }
        Body::Invitation(invitation) => invited(invitation),
        Body::Closure(closure) => format!("closed invitation {}", short_key(&closure.invitation)),
        Body::Revocation { invitation } => format!("revoked invitation {}", short_key(invitation)),
        Body::Removal { members } | Body::Exclusion { members } => {
            format!("removed {}", named(names, members)?)
        }
        Body::Readmission { members } => format!("readmitted {}", named(names, members)?),
        Body::Reassignment { members } => format!("renamed or retagged {}", named(names, members)?),
        Body::Policy { version, policy } => {
            let rules = words::count(policy.rules.len(), "rule");
            format!("set policy {version}: {rules}, default {}", policy.default)
        }
        Body::Relays { entries } if entries.iter().all(RelayEntry::is_repeated) => return None,
        Body::Relays { .. } => "changed the list of relays".to_owned(),
        Body::Issuer(issuer) => {
            format!(
                "trusted issuer {:?} for invitation {}",
                issuer.url,
                short_key(&issuer.invitation)
            )
        }
        Body::Snapshot(_) => "compacted the ledger".to_owned(),
        _ => return None,
    })
}

/// Continues the summary of a reassignment with the name and the tags that it left the member with.
fn assigned(notice: &Notice, confirmations: &[Notice]) -> Option<String> {
    let Body::Reassignment { members } = notice.body() else { return None };
    let terms = confirmations
        .iter()
        .filter(|it| it.issued() == notice.issued())
        .filter_map(Notice::invitation)
        .find(|it| it.confirmed().is_some_and(|key| *members == [key.node_id()]))?;
    let name = terms.names.as_ref().and_then(NamePattern::only_name);
    let mut values: Vec<_> = name.iter().map(|name| format!("name {name}")).collect();
    values.extend(terms.tags.iter().map(|tag| format!("tag:{tag}")));
    values.extend(terms.tags.is_empty().then(|| "no tags".to_owned()));
    Some(format!(": {}", values.join(", ")))
}

fn invited(invitation: &Invitation) -> String {
    let tags: String = invitation.tags.iter().map(|tag| format!(" tag:{tag}")).collect();
    let tags = if tags.is_empty() { String::new() } else { format!(" for{tags}") };
    let label = invitation.label.as_ref().map_or_default(|label| format!(" ({})", label.name));
    format!("created invitation {}{label}{tags}", short_key(&invitation.key))
}

fn named(names: &Names, members: &[NodeId]) -> Option<String> {
    let label = |id: &NodeId| match names.get(id) {
        Some(name) => format!("{name} ({})", id.fmt_short()),
        None => id.fmt_short(),
    };
    match members.len() {
        0 => None,
        1..=NAMED_MAX => Some(members.iter().map(label).collect::<Vec<_>>().join(", ")),
        count => Some(words::count(count, "member")),
    }
}
