//! Runs the `[[test]]` cases of a policy. A test that cannot be judged has not passed.

use homing_api::HOMING;
use homing_api::documents::FleetMember;
use homing_types::fleet::{Ledger, Party, Policy, PolicyTest, Selector};
use homing_types::{Name, NodeId, Service};

/// The most calls that one policy's tests may stand for, which bounds the time they take.
const CALLS_MAX: usize = 100_000;

/// A real or hypothetical member.
#[derive(Clone)]
pub(crate) struct Subject {
    /// How messages refer to it.
    pub label: String,
    pub node_id: NodeId,
    name: Option<Name>,
    tags: Vec<Name>,
    uses: Option<Vec<Service>>,
    offers: Option<Vec<Service>>,
}

impl Subject {
    /// Describes a member that has nothing but these tags.
    pub(crate) fn tagged(label: String, tags: Vec<Name>) -> Self {
        Self { label, node_id: NodeId([0; 32]), name: None, tags, uses: None, offers: None }
    }

    pub(crate) fn of_member(member: &FleetMember) -> Self {
        let FleetMember { node_id, membership, .. } = member;
        Self {
            label: membership.name.as_ref().map_or_else(|| node_id.fmt_short(), Name::to_string),
            node_id: *node_id,
            name: membership.name.clone(),
            tags: membership.tags.iter().filter_map(|tag| tag.parse().ok()).collect(),
            uses: membership.may_use.clone(),
            offers: membership.may_offer.clone(),
        }
    }

    /// Describes this member with another name, other tags or both.
    pub(crate) fn assigned(&self, name: Option<&Name>, tags: Option<&[Name]>) -> Self {
        Self {
            name: name.or(self.name.as_ref()).cloned(),
            tags: tags.unwrap_or(&self.tags).to_vec(),
            ..self.clone()
        }
    }

    /// Describes a member that matches `item` and as little else as possible.
    pub(crate) fn matching(item: &Selector) -> Self {
        let unknown = Self::tagged(item.to_string(), vec![]);
        match item {
            Selector::Tag(tag) => Self::tagged(item.to_string(), vec![tag.clone()]),
            Selector::Node(node_id) => Self { node_id: *node_id, ..unknown },
            _ => {
                let name = item.name_pattern().map(|names| names.replace("-*", "-0"));
                let name = name.and_then(|name| name.trim_end_matches('*').parse().ok());
                Self { name, ..unknown }
            }
        }
    }

    pub(crate) fn party(&self) -> Party<'_> {
        Party {
            node_id: self.node_id,
            name: self.name.as_ref(),
            tags: &self.tags,
            uses: self.uses.as_deref(),
            offers: self.offers.as_deref(),
        }
    }
}

/// What is known of the fleet that a policy is tested for.
#[derive(Default)]
pub(crate) struct Known<'a> {
    pub ledger: Option<&'a Ledger>,
    pub members: Vec<Subject>,
    /// Whether the fleet has no other members.
    pub is_complete: bool,
}

/// Why a test has not passed.
pub(crate) enum Fault {
    /// It expects another verdict than this one.
    Fails(String),
    /// Its result depends on something that is not known.
    Unjudged { why: String, hint: String },
}

/// Returns the position of the first test that keeps the policy from being signed, and why.
pub(crate) fn first_fault(policy: &Policy, known: &Known<'_>) -> Option<(usize, Fault)> {
    let mut budget = CALLS_MAX;
    (1..)
        .zip(&policy.tests)
        .find_map(|(number, test)| Some((number, run(policy, test, known, &mut budget).err()?)))
}

fn run(
    policy: &Policy,
    test: &PolicyTest,
    known: &Known<'_>,
    budget: &mut usize,
) -> Result<(), Fault> {
    let callers = known.subjects(policy, &test.from)?;
    let targets = known.subjects(policy, &test.to)?;
    let request = test.request().map_err(Fault::Fails)?;
    let on = request.as_ref().map_or_default(|request| format!("{request} of "));

    for (entries, expected) in [(&test.allow, true), (&test.deny, false)] {
        for service in entries.iter().flat_map(|entry| policy.samples(entry)) {
            // The budget is charged before the work, so that a test of too many calls fails early.
            *budget = budget.checked_sub(callers.len() * targets.len()).ok_or_else(|| {
                Fault::Fails(format!("the tests cover more than {CALLS_MAX} calls; test tags"))
            })?;

            for (from, to) in callers.iter().flat_map(|a| targets.iter().map(move |b| (a, b))) {
                let mut verdict = policy.decide(from.party(), to.party(), &service);
                if let Some(request) = &request {
                    verdict = verdict.for_example(request);
                }
                if verdict.allowed != expected {
                    let verb = if verdict.allowed { "may" } else { "may not" };
                    return Err(Fault::Fails(format!(
                        "{} {verb} use {on}{service} on {}: {}",
                        from.label, to.label, verdict.reason
                    )));
                }
            }
        }
    }
    Ok(())
}

impl Known<'_> {
    /// Lists whom a test means. A tag stands for a member with only that tag, as in `policy test`.
    fn subjects(&self, policy: &Policy, set: &Selector) -> Result<Vec<Subject>, Fault> {
        let mut subjects = Vec::new();
        for item in policy.expand(set) {
            let matching = self.members.iter().filter(|member| item.matches(member.party()));
            let matching: Vec<_> = matching.cloned().collect();
            let is_one = matches!(item, Selector::Node(_))
                || item.name_pattern().is_some_and(|name| !name.ends_with('*'));
            match item {
                Selector::Tag(tag) if matching.is_empty() && self.is_stray(policy, tag) => {
                    return Err(Fault::Unjudged {
                        why: format!("no member, invitation or rule has {item}"),
                        hint: format!("correct it, or give it: {HOMING} fleet invite --tag {tag}"),
                    });
                }
                Selector::Tag(_) => subjects.push(Subject::matching(item)),
                _ if !matching.is_empty() && (is_one || self.is_complete) => {
                    subjects.extend(matching);
                }
                _ => return Err(self.unknown(item)),
            }
        }
        Ok(subjects)
    }

    /// Returns whether nothing but a test names the tag, which is then probably misspelled.
    fn is_stray(&self, policy: &Policy, tag: &Name) -> bool {
        !items_of_rules(policy).any(|item| matches!(item, Selector::Tag(named) if named == tag))
            && self.ledger.is_some_and(|ledger| {
                !ledger.invitations().any(|(_, invitation)| invitation.tags.contains(tag))
            })
    }

    fn unknown(&self, item: &Selector) -> Fault {
        if self.is_complete {
            return Fault::Unjudged {
                why: format!("{item} matches no member, so its tags are not known"),
                hint: format!("test a tag instead, or look up the name: {HOMING} fleet members"),
            };
        }
        Fault::Unjudged {
            why: format!(
                "the result depends on the tags of {item}, which only a running daemon that is \
                 connected to the fleet can look up"
            ),
            hint: format!("test a tag instead, or repeat this on a member after: {HOMING} up"),
        }
    }
}

fn items_of_rules(policy: &Policy) -> impl Iterator<Item = &Selector> {
    let sets = policy.rules.iter().flat_map(|rule| [&rule.from, &rule.to]);
    sets.flat_map(|set| policy.expand(set))
}
