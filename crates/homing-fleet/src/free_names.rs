//! Says which rules would give access to any member that takes a name that nobody holds.
//!
//! A host checks a caller against the policy and the name's holder, and cannot know who had the name
//! before. So the administrator is told when such a name becomes free, and when a token can take it.

use std::collections::BTreeSet;

use homing_api::HOMING;
use homing_api::documents::FleetMembers;
use homing_core::io::RosterEntry;
use homing_os::boxed;
use homing_types::fleet::{Invitation, Ledger, Policy, Rule};
use homing_types::{Name, PublicKey};

use crate::admin::Admin;
use crate::ending::Ending;
use crate::policy_review::named;

const ANY_MEMBER: &str = "any member that takes it, whatever its tags,";

impl Admin<'_> {
    /// Warns of the names that a change frees, unless they pass to a standby with the same tags.
    pub(crate) async fn warn_of_freed_names(
        &self,
        ending: &mut Ending,
        roster: &FleetMembers,
        revoked: Option<PublicKey>,
    ) {
        let exposed = unreserved(&ending.ledger, revoked);
        let leaving = roster.members.iter().filter(|it| ending.removed.contains(&it.node_id));
        let held =
            leaving.filter_map(|it| Some((it.membership.name.as_ref()?, &it.membership.tags)));
        let freed: Vec<_> = held.filter(|(name, _)| exposed.contains(*name)).collect();
        if freed.is_empty() {
            return;
        }
        let mut staying =
            self.signed_roster(&ending.ledger).await.ok().flatten().unwrap_or_default();
        staying.retain(|it| !ending.removed.contains(&it.membership.node_id()));
        for (name, tags) in freed {
            let tags: Vec<Name> = tags.iter().filter_map(|tag| tag.parse().ok()).collect();
            let is_claimant = |it: &&RosterEntry| it.membership.name.as_ref() == Some(name);
            let claimants: Vec<_> = staying.iter().filter(is_claimant).collect();
            let heir = match claimants.iter().find(|it| !it.membership.has_tags(&tags)) {
                Some(it) => format!(
                    "member {} claims it with other tags, and",
                    it.membership.node_id().fmt_short()
                ),
                None if claimants.is_empty() => ANY_MEMBER.to_owned(),
                None => continue,
            };
            ending.warnings.push(describe(&ending.ledger, name, &heir));
            ending.needs_review = true;
        }
    }

    /// Describes the free names in the policy that the holder of an ordinary token could take.
    #[boxed]
    pub(crate) async fn free_names(&self, ledger: &Ledger) -> Vec<String> {
        let mut names = unreserved(ledger, None);
        if names.is_empty() || self.keyring.invite_limits(ledger).is_some() {
            return Vec::new();
        }
        let Ok(roster) = self.roster(ledger).await else { return Vec::new() };
        for name in roster.members.iter().filter_map(|it| it.membership.name.as_ref()) {
            names.remove(name);
        }
        names.retain(|_| roster.complete);
        let heir = "any agent that joins under it with this token";
        names.iter().map(|name| describe(ledger, name, heir)).collect()
    }
}

/// Describes what a rename leaves behind, if the policy still has the old name.
pub(crate) fn after_rename(ledger: &Ledger, old: &Name) -> Option<String> {
    unreserved(ledger, None).contains(old).then(|| describe(ledger, old, ANY_MEMBER))
}

fn describe(ledger: &Ledger, name: &Name, heir: &str) -> String {
    let mut rules: Vec<String> = Vec::new();
    if let Some((_, policy)) = ledger.policy() {
        let numbered = (1_usize..).zip(&policy.rules);
        let naming = numbered.filter(|(_, rule)| names_in(policy, rule).contains(name));
        rules.extend(naming.map(|(number, rule)| format!("rule {number} ({rule})")));
    }
    let fleet = ledger.name();
    let rules = named(&rules.iter().map(String::as_str).collect::<BTreeSet<_>>());
    format!(
        "the policy names {name}, which is free: {heir} gains {rules}. Take it out: {HOMING} fleet \
         policy edit {fleet}; or reserve it: {HOMING} fleet invite {fleet} --name {name}"
    )
}

/// Lists the names to which a rule allows something, and that no invitation reserves.
fn unreserved(ledger: &Ledger, revoked: Option<PublicKey>) -> BTreeSet<Name> {
    let Some((_, policy)) = ledger.policy() else { return BTreeSet::new() };
    let stands = |it: &Invitation| {
        (it.is_lasting() || it.expires > crate::clock::wall())
            && !ledger.is_revoked(&it.key)
            && Some(it.key) != revoked
    };
    let reserving = ledger.invitations().filter(|(_, it)| stands(it));
    let patterns: Vec<_> = reserving.filter_map(|(_, it)| it.names.as_ref()).collect();
    let names = policy.rules.iter().flat_map(|rule| names_in(policy, rule));
    names.filter(|name| !patterns.iter().any(|it| it.matches(name))).collect()
}

/// Lists the single names to which a rule allows something. A pattern is open to new names anyway.
fn names_in(policy: &Policy, rule: &Rule) -> Vec<Name> {
    if rule.denies() {
        return Vec::new();
    }
    let items = policy.expand(&rule.from).chain(policy.expand(&rule.to));
    items.filter_map(|item| item.name_pattern()?.parse().ok()).collect()
}
