//! Keeps a new name from changing which rules apply to a member.

use homing_api::{ApiError, Code, HOMING};
use homing_types::Name;
use homing_types::fleet::{Party, Policy, Rule};

/// The rules that a refusal quotes. The others are only counted.
const QUOTED_MAX: usize = 5;

/// A member before and after it is renamed.
pub(crate) struct Renaming<'a> {
    /// The member with the name that it claims now.
    pub member: Party<'a>,
    /// Whether it holds that name. If not, it is only under that name's restrictions.
    pub holds_name: bool,
    pub new_name: &'a Name,
}

impl Renaming<'_> {
    /// Fails if a rule would begin or cease to apply. Only a new policy may do that, because that
    /// is tested and reviewed.
    pub(crate) fn check(&self, fleet: &Name, policy: &Policy) -> Result<(), ApiError> {
        let describe = |(number, rule): (usize, &Rule)| {
            Some(format!("rule {number} would {} to it: {rule}", self.effect(policy, rule)?))
        };
        let mut lines: Vec<_> = (1..).zip(&policy.rules).filter_map(describe).collect();
        if lines.is_empty() {
            return Ok(());
        }
        if lines.len() > QUOTED_MAX {
            let rest = lines.split_off(QUOTED_MAX).len();
            lines.push(format!("and {rest} more"));
        }
        let held = self.member.name.filter(|_| self.holds_name);
        let old = held.map_or_else(|| self.member.node_id.to_string(), Name::to_string);
        let new = self.new_name;
        Err(ApiError::new(Code::Usage, format!("the name {new} would change the rules for {old}"))
            .why(lines.join("\n"))
            .hint(format!(
                "first make each of these rules, or its group, list both \"{old}\" and \"{new}\", \
                 or neither: {HOMING} fleet policy edit {fleet}"
            )))
    }

    /// Completes "the rule would …", unless the name makes no difference to it.
    fn effect(&self, policy: &Policy, rule: &Rule) -> Option<&'static str> {
        let name = self.member.name.filter(|_| self.holds_name || rule.restricts());
        let before = Party { name, ..self.member };
        let after = Party { name: Some(self.new_name), ..self.member };
        [&rule.from, &rule.to].into_iter().find_map(|side| {
            match (policy.selects(side, before), policy.selects(side, after)) {
                (true, false) => Some("no longer apply"),
                (false, true) => Some("begin to apply"),
                _ => None,
            }
        })
    }
}
