//! Describes the grants between members to which their fleet's policy does not apply.

use std::fmt;

use homing_types::{Name, NodeId};

use super::{GrantEffect, TrustState};
use crate::documents::TrustList;
use crate::{HOMING, words};

/// A grant between this agent and a fellow member that replaces the policy.
#[derive(Clone, Debug)]
pub struct Exception {
    /// Whether it allows more than the policy in force does.
    pub exceeds: bool,
    /// Who gave it to whom, and what it allows.
    pub text: String,
    /// The command that ends it, and leaves the two with what the policy allows.
    pub remedy: String,
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. To end it: {}", self.text, self.remedy)
    }
}

/// Lists the exceptions that the agent `me` gave or holds, in one fleet or in all.
#[must_use]
pub fn list(trust: &TrustList, me: NodeId, fleet: Option<&Name>) -> Vec<Exception> {
    let mut found = Vec::new();
    for entry in &trust.entries {
        let Some(standing) = &entry.standing.fleet else { continue };
        let mut shared = standing.member_of.iter();
        let Some(fleet) = shared.find(|name| fleet.is_none_or(|wanted| wanted == *name)) else {
            continue;
        };

        let peer = entry.peer.label();
        let mut add = |whose: String, allowed: String, exceeds: bool, remedy: String| {
            let verb = if exceeds { "goes beyond" } else { "will not follow changes to" };
            let text = format!("{whose} {verb} the policy of fleet {fleet} (allowed: {allowed})");
            found.push(Exception { exceeds, text, remedy });
        };

        if let (Some(ours), Some(GrantEffect::BeyondPolicy)) = (&entry.ours, standing.ours) {
            add(
                format!("this agent's grant to {peer}"),
                words::scope(ours.services.as_deref()),
                standing.ours_exceeds_policy,
                format!("{HOMING} trust reset {}", entry.peer.node_id.fmt_short()),
            );
        }

        // The peer's grant is in force only while this agent consents too.
        if let (Some(theirs), Some(GrantEffect::BeyondPolicy)) = (&entry.theirs, standing.theirs)
            && entry.trust.state == TrustState::Mutual
            && standing.ours.is_some_and(|ours| ours != GrantEffect::Reset)
        {
            add(
                format!("the grant of {peer} to this agent"),
                words::scope(theirs.services.as_deref()),
                standing.theirs_exceeds_policy,
                format!("on {peer}, run homing trust reset {}", me.fmt_short()),
            );
        }
    }

    found
}
