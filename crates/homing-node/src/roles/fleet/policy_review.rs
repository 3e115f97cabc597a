//! Finds what is valid in a policy but probably not what its author meant.

use homing_api::fleets::FleetMember;
use homing_base::NodeId;
use homing_base::fleet::{Ledger, Policy, PolicyPart, Rule, Selector};
use serde::Serialize;

use super::policy_tests::Subject;

/// Ends the software string of a daemon that reads the full form of a policy. The version number
/// cannot tell, because builds on both sides of that change share one.
pub(crate) const SOFTWARE_MARK: &str = "+fleets2";

/// What the author of a valid policy should know.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct PolicyReview {
    /// Likely mistakes.
    pub warnings: Vec<String>,
    /// Limits of the policy's effect.
    pub notes: Vec<String>,
    /// The members that are not known to read the full form of a policy.
    pub outdated_members: Vec<NodeId>,
}

impl PolicyReview {
    /// Reviews a policy. `members` is empty if they are not known.
    pub(super) fn of(policy: &Policy, ledger: Option<&Ledger>, members: &[FleetMember]) -> Self {
        let mut review = Self::default();
        for (number, rule) in (1..).zip(&policy.rules) {
            review.check_rule(policy, number, rule);
        }
        let subjects: Vec<_> = members.iter().map(Subject::of_member).collect();
        for (part, set) in policy.selectors() {
            for item in set.items() {
                let problem = ledger.and_then(|ledger| unmatched(item, ledger, &subjects));
                review.warnings.extend(problem.map(|text| format!("{part} uses {item}, {text}")));
            }
            if let PolicyPart::Group(name) = part {
                let group = Selector::Group(name.clone());
                if !policy.selectors().any(|(_, set)| set.items().contains(&group)) {
                    review.warnings.push(format!("group {name} is not used"));
                }
            }
        }
        review.warnings.dedup();
        if policy.rules.iter().any(|rule| !rule.denies() && rule.ports().next().is_some()) {
            review.notes.push(
                "allowing a port does not allow another name under which it is exposed (expose \
                 --name), so list such names too; denying a port does cover them"
                    .to_owned(),
            );
        }
        review.check_versions(policy, members);
        review
    }

    fn check_rule(&mut self, policy: &Policy, number: usize, rule: &Rule) {
        match &policy.shadows_of(number)[..] {
            [] => {}
            [one] => self.warnings.push(format!("rule {one} shadows rule {number}")),
            several => {
                let list = several.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
                self.warnings.push(format!("rules {list} together shadow rule {number}"));
            }
        }
        for service in &rule.services {
            let remark = match service.as_str() {
                _ if service.is_for_all_trusted() => "which is open to all members anyway",
                "any" | "everything" => "which is only a name; \"*\" stands for every service",
                _ => continue,
            };
            self.warnings.push(format!("rule {number} lists {service}, {remark}"));
        }
    }

    fn check_versions(&mut self, policy: &Policy, members: &[FleetMember]) {
        let is_current = |software: &str| software.contains(SOFTWARE_MARK);
        let mut labels = Vec::new();
        for member in members.iter().filter(|m| !m.software.as_deref().is_some_and(is_current)) {
            let software = member.software.as_deref().unwrap_or("version unknown");
            labels.push(format!("{} ({software})", Subject::of_member(member).label));
            self.outdated_members.push(member.node_id);
        }
        let labels = labels.join(", ");
        match (policy.has_basic_form(), self.outdated_members.is_empty()) {
            (false, false) => self.warnings.push(format!(
                "members with an older version cannot read this policy, and deny everything until \
                 they are upgraded: {labels}"
            )),
            (false, true) if members.is_empty() => self.notes.push(
                "members with an older version cannot read this policy and deny everything; only \
                 a running member can list them"
                    .to_owned(),
            ),
            (true, false) => self.notes.push(format!(
                "members with an older version apply this policy, but not to other names under \
                 which they expose a port: {labels}"
            )),
            (_, true) => {}
        }
    }

    /// Warns of each administrator that could use nothing on any other member.
    pub(super) fn check_administrators(&mut self, policy: &Policy, members: &[FleetMember]) {
        let listed = policy.rules.iter().flat_map(|rule| &rule.services);
        let wildcard = "all".parse().expect("a valid name");
        let mut services = policy.samples(&wildcard);
        services.extend(listed.filter(|s| s.is_console() || s.as_str() == "tun").cloned());
        let is_admin = |m: &&FleetMember| m.membership.tags.iter().any(|tag| tag == "admin");
        for admin in members.iter().filter(is_admin).map(Subject::of_member) {
            let others = members.iter().filter(|member| member.node_id != admin.node_id);
            let mut targets: Vec<_> = others.map(Subject::of_member).collect();
            if targets.is_empty() {
                let named = policy.rules.iter().flat_map(|rule| policy.expand(&rule.to));
                targets.extend(named.chain([&Selector::Any]).map(Subject::matching));
            }
            let reaches = |to: &Subject| {
                services.iter().any(|s| policy.decide(admin.party(), to.party(), s).allowed)
            };
            if !targets.iter().any(reaches) {
                self.warnings.push(format!(
                    "the policy locks out the administrator {}, which may use no service of any \
                     other member; to prevent that, add a rule with from = \"tag:admin\"",
                    admin.label
                ));
            }
        }
    }
}

/// Explains why an item matches nobody today, as far as that is known.
fn unmatched(item: &Selector, ledger: &Ledger, members: &[Subject]) -> Option<String> {
    if members.iter().any(|member| item.matches(member.party())) {
        return None;
    }
    let is_given = |tag| ledger.invitations().any(|(_, invitation)| invitation.tags.contains(tag));
    match item {
        Selector::Any | Selector::Group(_) => None,
        Selector::Tag(tag) if !is_given(tag) => Some("which no invitation gives".to_owned()),
        Selector::Name(name) if is_given(name) => {
            Some(format!("which names no known member; did you mean tag:{name}?"))
        }
        _ if members.is_empty() => None,
        _ => Some("which matches no known member".to_owned()),
    }
}
