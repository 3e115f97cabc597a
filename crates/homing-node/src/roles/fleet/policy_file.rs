//! Parses and prints a fleet's policy as TOML.

use homing_api::{ApiError, Code, HOMING};
use homing_base::NodeId;
use homing_base::fleet::{Action, Ledger, Party, Policy, Rule, Selector};

/// The size limit of a policy file, including comments.
pub const BYTES_MAX: u64 = 256 * 1_024;

/// The policy of a new fleet.
pub(super) const TEMPLATE: &str = r#"# The first matching rule decides. If none matches, the default applies.
default = "allow"

# To restrict access, set the default to "deny" and add rules like this one:
#
# [[rule]]
# from = "tag:worker"    # "*", "tag:TAG", a member's name or a node ID
# to = "tag:db"
# services = ["5432", "ping"]
"#;

/// Parses and validates a policy.
///
/// # Errors
/// `config_invalid`, with the offending line if there is one.
pub fn parse(text: &str) -> Result<Policy, ApiError> {
    if text.len() as u64 > BYTES_MAX {
        return Err(invalid(text, None, &format!("it has more than {BYTES_MAX} bytes")));
    }
    let policy: Policy = toml::from_str(text)
        .map_err(|error| invalid(text, error.span().map(|span| span.start), error.message()))?;
    match policy.check() {
        Ok(()) => Ok(policy),
        Err(error) => Err(invalid(text, invalid_rule(text, &policy), &error.to_string())),
    }
}

/// Returns the offset of the first rule that is invalid on its own.
fn invalid_rule(text: &str, policy: &Policy) -> Option<usize> {
    let index = policy.rules.iter().position(|rule| {
        let mut single = Policy::new(policy.default);
        single.rules.push(rule.clone());
        single.check().is_err()
    })?;
    let document = toml_edit::Document::parse(text).ok()?;
    Some(document.get("rule")?.get(index)?.span()?.start)
}

fn invalid(text: &str, offset: Option<usize>, cause: &str) -> ApiError {
    let error = |message: String| {
        ApiError::new(Code::ConfigInvalid, message)
            .hint(format!("correct it, then: {HOMING} fleet policy check FILE"))
    };
    let Some(offset) = offset else { return error(format!("the policy is invalid: {cause}")) };
    let index = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let line = text.lines().nth(index).unwrap_or_default().trim().replace(char::is_control, " ");
    error(format!("line {} of the policy is invalid: {cause}", index + 1))
        .why(format!("the line is: {line:.120}"))
}

/// Lists likely mistakes: rules shadowed by an earlier one, and tags that no invitation gives.
#[must_use]
pub fn warnings(policy: &Policy, ledger: Option<&Ledger>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (number, rule) in (1..).zip(&policy.rules) {
        if let Some(index) = policy.rules[..number - 1].iter().position(|early| hides(early, rule))
        {
            warnings.push(format!("rule {} shadows rule {number}", index + 1));
        }
        for selector in [&rule.from, &rule.to] {
            if let (Selector::Tag(tag), Some(ledger)) = (selector, ledger)
                && !ledger.invitations().any(|(_, invitation)| invitation.tags.contains(tag))
            {
                warnings.push(format!("rule {number} uses tag:{tag}, which no invitation gives"));
            }
        }
    }
    warnings.dedup();
    warnings
}

fn hides(early: &Rule, late: &Rule) -> bool {
    let covers = |a: &Selector, b: &Selector| *a == Selector::Any || a == b;
    let mut services_only = Policy::new(Action::Deny);
    services_only.rules.push(Rule::new(Selector::Any, Selector::Any, early.services.clone()));
    let anyone =
        Party { node_id: NodeId([0; 32]), name: None, tags: &[], uses: None, offers: None };
    covers(&early.from, &late.from)
        && covers(&early.to, &late.to)
        && late.services.iter().all(|service| services_only.decide(anyone, anyone, service).allowed)
}

/// Formats a policy as TOML.
#[must_use]
pub fn print(policy: &Policy) -> String {
    toml::to_string(policy).expect("a policy has only strings, lists and tables")
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str =
        "default = 'deny'\n\n[[rule]]\nfrom = 'tag:worker'\nto = 'tag:db'\nservices = ['5432']\n";

    #[test]
    fn a_printed_policy_parses_to_the_same_rules() {
        let windows = format!("\u{feff}{}", VALID.replace('\n', "\r\n"));
        for text in [VALID, TEMPLATE, &windows] {
            let policy = parse(text).unwrap();
            assert_eq!(parse(&print(&policy)).unwrap(), policy);
        }
    }

    #[test]
    fn a_hidden_rule_is_reported() {
        let broad = "[[rule]]\nfrom = '*'\nto = '*'\nservices = ['*']\n";
        let check = |text: String| warnings(&parse(&text).unwrap(), None);
        assert!(check(format!("{VALID}{broad}")).is_empty());
        let hidden = check(VALID.replace("[[rule]]", &format!("{broad}[[rule]]")));
        assert_eq!(hidden, ["rule 1 shadows rule 2"]);
    }

    #[test]
    fn errors_give_the_line() {
        for (right, wrong, line) in [
            ("'deny'", "'maybe'", 1),
            ("['5432']", "[]", 3),
            ("from", "form", 4),
            ("'tag:db'", "'tag:'", 5),
            ("'5432'", "'my service'", 6),
        ] {
            let error = parse(&VALID.replace(right, wrong)).unwrap_err();
            assert!(error.message.starts_with(&format!("line {line} ")), "{wrong}: {error}");
        }
    }
}
