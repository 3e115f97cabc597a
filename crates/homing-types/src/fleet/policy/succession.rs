//! Tells a policy that replaces another from one that was signed without knowing of it.
//!
//! ```text
//! v1 ◄── v2 (fleet key)  ◄──┐     Neither v2 names the other, so a ledger keeps both: the later
//!  ▲                        v3    one is in force, and the other is passed on as the evidence of
//!  └──── v2 (delegate)   ◄──┘     a conflict. v3 names both, which ends it.
//! ```

use std::collections::BTreeSet;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::Policy;
use super::edits::{self, Edit};
use crate::cbor;
use crate::fleet::limits::{POLICIES_MAX, POLICY_ANCESTORS_MAX, POLICY_BYTES_MAX};
use crate::fleet::{Body, Ledger, Notice, NoticeId};

/// The policies that a policy replaces, directly or through others.
#[derive(Clone, Debug, Encode, Decode)]
pub(super) struct Lineage {
    /// Every lower version counts as replaced, because it is too old to be listed.
    #[n(0)]
    floor: u32,
    /// The version and ID of each of the others.
    #[n(1)]
    ancestors: Vec<(u32, NoticeId)>,
    /// The encoded [`Edit`]s, whose items do not count against the limits of the notice.
    #[n(2)]
    edits: Option<ByteVec>,
}

impl Lineage {
    pub(super) fn edits(&self) -> Vec<Edit> {
        let decode = |bytes: &ByteVec| cbor::decode(bytes, POLICY_BYTES_MAX).ok();
        self.edits.as_ref().and_then(decode).unwrap_or_default()
    }
}

/// The policy notices that no other replaces, oldest first. The last one is in force.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::fleet) struct Policies(Vec<Notice>);

impl Policies {
    /// Returns whether `notice` is a policy that would not be kept.
    pub(in crate::fleet) fn is_outdated(&self, notice: &Notice) -> bool {
        notice.policy().is_some() && self.clone().insert(notice.clone()).contains(notice)
    }

    /// Adds a policy, and returns those that are dropped.
    pub(in crate::fleet) fn insert(&mut self, notice: Notice) -> Vec<Notice> {
        if self.0.iter().any(|held| replaces(held, &notice)) {
            return vec![notice];
        }
        let mut dropped: Vec<_> = self.0.extract_if(.., |held| replaces(&notice, held)).collect();
        self.0.push(notice);
        self.0.sort_by_key(Notice::order);
        dropped.extend(self.0.drain(..self.0.len().saturating_sub(POLICIES_MAX)));
        dropped
    }

    /// Makes `policy` the successor of all these.
    pub(in crate::fleet) fn successor(&self, policy: Policy) -> Body {
        let (mut floor, mut ancestors) = (0, BTreeSet::new());
        for (notice, (version, lineage)) in self.0.iter().filter_map(|n| Some((n, lineage(n)?))) {
            floor = floor.max(lineage.floor);
            ancestors.extend(lineage.ancestors.into_iter().chain([(version, notice.id())]));
        }
        let version = ancestors.last().map_or(1, |(latest, _)| latest.saturating_add(1));
        if let Some((unlisted, _)) = ancestors.iter().rev().nth(POLICY_ANCESTORS_MAX) {
            floor = floor.max(unlisted.saturating_add(1));
        }
        let latest = ancestors.into_iter().rev().take(POLICY_ANCESTORS_MAX);
        let ancestors = latest.filter(|(version, _)| *version >= floor).collect();

        // A policy that fills its notice goes without the edits.
        let edits = self.0.last().map_or_default(|current| edits::leading_to(&policy, current));
        let encoded = cbor::encode(&edits);
        let fits = policy.strict_form().len() + encoded.len() <= POLICY_BYTES_MAX;
        let edits = (fits && !edits.is_empty()).then(|| encoded.into());

        let lineage = (!self.0.is_empty()).then_some(Lineage { floor, ancestors, edits });
        Body::Policy { version, policy: Policy { lineage, ..policy } }
    }
}

/// Returns a policy's version and lineage. Without one, it replaces every lower version.
fn lineage(notice: &Notice) -> Option<(u32, Lineage)> {
    let (version, policy) = notice.policy()?;
    let implied = Lineage { floor: version, ancestors: Vec::new(), edits: None };
    Some((version, policy.lineage.clone().unwrap_or(implied)))
}

fn replaces(later: &Notice, earlier: &Notice) -> bool {
    let (Some((_, lineage)), Some((version, _))) = (lineage(later), earlier.policy()) else {
        return false;
    };
    later.order() > earlier.order()
        && (version < lineage.floor || lineage.ancestors.contains(&(version, earlier.id())))
}

impl Notice {
    /// Returns the version and the content if it is a policy.
    #[must_use]
    pub fn policy(&self) -> Option<(u32, &Policy)> {
        let Body::Policy { version, policy } = self.body() else { return None };
        Some((*version, policy))
    }
}

impl Ledger {
    /// Returns the notice of the policy in force.
    #[must_use]
    pub fn policy_notice(&self) -> Option<&Notice> {
        self.policies.0.last()
    }

    /// Lists the policies that lost to the one in force although its signer had not seen them.
    /// Signing another policy ends the conflict.
    pub fn overridden_policies(&self) -> impl Iterator<Item = &Notice> {
        let current = self.policy().map(|(_, policy)| policy);
        self.policies.0.iter().filter(move |held| held.policy().map(|(_, other)| other) != current)
    }

    /// Returns whether signing `policy` would change nothing for any member.
    #[must_use]
    pub fn has_settled_on(&self, policy: &Policy) -> bool {
        self.policy().is_some_and(|(_, current)| current == policy)
            && self.overridden_policies().next().is_none()
    }
}
