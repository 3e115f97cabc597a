//! Finds what is valid in a policy but probably not what its author meant.

use std::collections::BTreeSet;

use homing_api::documents::FleetMember;
use homing_api::fleet_services::FleetService;
use homing_api::words::abridged;
use homing_types::Service;
use homing_types::fleet::{ADMIN_TAG, Ledger, Policy, PolicyPart, Reason, Rule, Selector};

use crate::policy_effect::ineffective_rules;
use crate::policy_tests::Subject;

/// The members, services or tools that one remark names.
const NAMED_MAX: usize = 6;

/// What the author of a valid policy should know.
#[derive(Clone, Debug, Default)]
pub(crate) struct PolicyReview {
    /// Likely mistakes.
    pub warnings: Vec<String>,
    /// Limits of the policy's effect.
    pub notes: Vec<String>,
    /// The number of tests that passed. The others are about a tag that no member has.
    pub tests_passed: usize,
}

impl PolicyReview {
    /// Reviews a policy. `members` is empty if they are not known.
    pub(crate) fn of(policy: &Policy, ledger: Option<&Ledger>, members: &[FleetMember]) -> Self {
        // Only a policy that is in force already can have such rules.
        let warnings = ineffective_rules(policy).map(|rule| rule.cause).collect();
        let mut review = Self { warnings, ..Self::default() };
        for (number, rule) in (1..).zip(&policy.rules) {
            review.check_rule(number, rule);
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

        review.count_tests(policy, ledger, &subjects);
        if policy.rules.iter().any(|rule| !rule.denies() && rule.ports().next().is_some()) {
            review.notes.push(
                "allowing a port does not allow another name under which it is exposed (expose \
                 --name), so list such names too; denying a port does cover them"
                    .to_owned(),
            );
        }
        review.check_tun(policy, &subjects);
        review.check_limits(policy);
        review
    }

    /// Counts the tests that are about somebody. The others do not keep the policy from being signed,
    /// because it has to be in force before the first member with a tag joins.
    fn count_tests(&mut self, policy: &Policy, ledger: Option<&Ledger>, members: &[Subject]) {
        for (number, test) in (1..).zip(&policy.tests) {
            let mut items = policy.expand(&test.from).chain(policy.expand(&test.to));
            match items.find(|item| ledger.and_then(|it| unmatched(item, it, members)).is_some()) {
                Some(item) => self.warnings.push(format!(
                    "test {number} cannot be judged until a member has {item}; check the policy \
                     again then"
                )),
                None => self.tests_passed += 1,
            }
        }
    }

    fn check_rule(&mut self, number: usize, rule: &Rule) {
        for service in &rule.services {
            let remark = match service.as_str() {
                _ if service.is_for_all_trusted() && !rule.denies() => {
                    "which is open to all members anyway"
                }
                "any" | "everything" => "which is only a name; \"*\" stands for every service",
                _ => continue,
            };
            self.warnings.push(format!("rule {number} lists {service}, {remark}"));
        }
    }

    /// Warns of each denial that takes `tun` from callers whom another rule allows it.
    fn check_tun(&mut self, policy: &Policy, members: &[Subject]) {
        let tun: Service = Service::TUN.parse().expect("a valid name");

        // One member of both sets stands for all, whether it is known or only could exist.
        let in_both = |a: &Selector, b: &Selector| {
            let possible = policy.expand(a).chain(policy.expand(b)).map(Subject::matching);
            let mut all = possible.chain(members.iter().cloned());
            all.find(|it| policy.selects(a, it.party()) && policy.selects(b, it.party()))
        };

        let mut closing = BTreeSet::new();
        for open in policy.rules.iter().filter(|it| !it.denies() && it.services.contains(&tun)) {
            for denial in policy.rules.iter().filter(|rule| rule.denies()) {
                if let Some(from) = in_both(&open.from, &denial.from)
                    && let Some(to) = in_both(&open.to, &denial.to)
                    && let Reason::BypassesLimits { number } =
                        policy.decide(from.party(), to.party(), &tun).reason
                {
                    closing.insert(number);
                }
            }
        }

        for number in closing {
            self.warnings.push(format!(
                "rule {number} also takes tun from its callers, because packets would get past it; \
                 to keep tun, remove the rule and use a firewall"
            ));
        }
    }

    /// Says what rules with limits take away besides.
    fn check_limits(&mut self, policy: &Policy) {
        if !policy.has_limits() {
            return;
        }
        let mut allowed = policy.rules.iter().filter(|r| !r.denies()).flat_map(|r| &r.services);
        if allowed.any(|service| service.as_str() == Service::TUN) {
            self.notes.push("a caller whom a rule limits gets no tun at that member".to_owned());
        }
        if policy.rules.iter().any(|rule| rule.require.is_some()) {
            self.notes.push(
                "attestation is checked when a stream opens, so one rule's `require` holds for all \
                 of a caller's requests to that service"
                    .to_owned(),
            );
        }
    }

    /// Warns of each service that a rule names and none of its hosts offers.
    pub(crate) fn check_services(
        &mut self,
        policy: &Policy,
        members: &[Subject],
        offers: &[FleetService],
    ) {
        for (number, rule) in (1_usize..).zip(&policy.rules) {
            let hosts = members.iter().filter(|member| policy.selects(&rule.to, member.party()));
            let hosts: BTreeSet<_> = hosts.map(|host| host.node_id).collect();
            let offered = offers
                .iter()
                .filter(|offer| offer.replicas.iter().any(|it| hosts.contains(&it.node_id)));
            let offered: BTreeSet<_> = offered.map(|offer| offer.service.as_str()).collect();
            let unknown = rule.services.iter().filter(|service| needs_offer(rule, service));
            let unknown = &unknown.map(Service::as_str).collect::<BTreeSet<_>>() - &offered;
            // A rule without hosts has its own warning.
            if hosts.is_empty() || unknown.is_empty() {
                continue;
            }
            let others =
                if offered.is_empty() { "nothing yet".to_owned() } else { named(&offered) };
            self.warnings.push(format!(
                "rule {number} lists {}, which none of its hosts is known to offer; they offer {others}",
                named(&unknown)
            ));
        }
    }

    /// Warns of each administrator that could use nothing on any other member.
    pub(crate) fn check_administrators(&mut self, policy: &Policy, members: &[FleetMember]) {
        let listed = policy.rules.iter().flat_map(|rule| &rule.services);
        let wildcard = "all".parse().expect("a valid name");
        let mut services = policy.samples(&wildcard);
        services.extend(listed.filter(|s| s.is_console() || s.as_str() == "tun").cloned());
        let is_admin = |m: &&FleetMember| m.membership.tags.iter().any(|tag| tag == ADMIN_TAG);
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

/// Returns whether an entry of a rule has no effect unless a member offers exactly that service.
fn needs_offer(rule: &Rule, entry: &Service) -> bool {
    let name = entry.as_str();
    if name.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-') {
        // Denying a port also covers the names under which it is exposed.
        return !name.contains('-') && !rule.denies();
    }
    !(entry.is_reserved()
        || entry.is_console()
        || ["all", "console-calls", Service::PING].contains(&name))
}

/// Lists the first few names, and counts the others.
pub(crate) fn named(names: &BTreeSet<&str>) -> String {
    abridged(names.iter().map(ToString::to_string), NAMED_MAX).join(", ")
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
