//! Parses and prints a fleet's policy as TOML.

use homing_api::{ApiError, Code};
use homing_types::Name;
use homing_types::fleet::{Ledger, Policy, PolicyPart};

use crate::policy_effect::ineffective_rules;
use crate::policy_review::PolicyReview;
use crate::policy_tests::{self, Fault, Known};

/// The size limit of a policy file, including comments.
pub const BYTES_MAX: u64 = 256 * 1_024;

/// The policy of a new fleet.
pub(crate) const TEMPLATE: &str = r#"# The first matching rule decides. If none matches, the default applies.
default = "allow"

# To restrict access, set the default to "deny" and add rules like this one:
#
# [[rule]]
# from = "tag:worker"    # "*", "tag:TAG", a name, "db-*", a node ID, or a list of these
# to = "tag:db"
# services = ["5432", "8000-8100", "ping"]
"#;

/// Parses and validates a policy, without running its tests.
///
/// # Errors
/// `config_invalid`, with the offending line if there is one.
pub fn parse(text: &str) -> Result<Policy, ApiError> {
    parse_for(text, None)
}

/// Parses a policy that is to be signed for a fleet, and runs its tests.
pub(crate) fn accept(
    text: &str,
    fleet: Option<&Name>,
    known: &Known<'_>,
) -> Result<Policy, ApiError> {
    let policy = parse_for(text, fleet)?;
    let Some((number, fault)) = policy_tests::first_fault(&policy, known) else {
        return Ok(policy);
    };
    let offset = offset_of(text, &PolicyPart::Test(number));
    Err(match fault {
        Fault::Fails(found) => invalid(text, offset, &format!("test {number} fails")).why(found),
        Fault::Unjudged { why, hint } => {
            invalid(text, offset, &format!("test {number} cannot be judged")).why(why).hint(hint)
        }
    })
}

/// Refuses a policy with a rule that cannot do what it says.
pub(crate) fn expect_effect(text: &str, policy: &Policy) -> Result<(), ApiError> {
    let Some(rule) = ineffective_rules(policy).next() else { return Ok(()) };
    let offset = offset_of(text, &PolicyPart::Rule(rule.number));
    Err(invalid(text, offset, &rule.cause).hint(rule.remedy))
}

pub(crate) fn parse_for(text: &str, fleet: Option<&Name>) -> Result<Policy, ApiError> {
    if text.len() as u64 > BYTES_MAX {
        return Err(invalid(text, None, &format!("it has more than {BYTES_MAX} bytes")));
    }
    let policy: Policy = toml::from_str(text)
        .map_err(|error| invalid(text, error.span().map(|span| span.start), error.message()))?;
    policy.check_for(fleet).map_err(|fault| {
        let offset = fault.part.as_ref().and_then(|part| offset_of(text, part));
        invalid(text, offset, &fault.to_string())
    })?;
    Ok(policy)
}

fn offset_of(text: &str, part: &PolicyPart) -> Option<usize> {
    let document = toml_edit::Document::parse(text).ok()?;
    let section = |key: &str| document.get(key).or_else(|| document.get(&format!("{key}s")));
    let item = match part {
        PolicyPart::Group(name) => section("group")?.get(name.as_str()),
        PolicyPart::Rule(number) => section("rule")?.get(number - 1),
        PolicyPart::Test(number) => section("test")?.get(number - 1),
    };
    Some(item?.span()?.start)
}

fn invalid(text: &str, offset: Option<usize>, cause: &str) -> ApiError {
    let error = |message: String| {
        ApiError::new(Code::ConfigInvalid, message).hint("correct it, then try again")
    };
    let Some(offset) = offset else { return error(format!("the policy is invalid: {cause}")) };
    let index = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let line = text.lines().nth(index).unwrap_or_default().trim().replace(char::is_control, " ");
    error(format!("line {} of the policy is invalid: {cause}", index + 1))
        .why(format!("the line is: {line:.120}"))
}

/// Lists the likely mistakes that can be seen without knowing the members.
#[must_use]
pub fn warnings(policy: &Policy, ledger: Option<&Ledger>) -> Vec<String> {
    PolicyReview::of(policy, ledger, &[]).warnings
}

/// Formats a policy as TOML.
#[must_use]
pub fn print(policy: &Policy) -> String {
    toml::to_string(policy).expect("a policy has only strings, lists and tables")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy_tests::Subject;

    const VALID: &str =
        "default = 'deny'\n\n[[rule]]\nfrom = 'tag:worker'\nto = 'tag:db'\nservices = ['5432']\n";

    const FULL: &str = "default = 'DENY'\n[groups]\nstores = ['tag:db', 'cache-*']\n[[rule]]\n\
        from = ['tag:worker', 'laptop.lab']\nto = 'group:stores'\nservices = [22, '8000-8100']\n\
        [[test]]\nfrom = 'laptop'\nto = 'group:stores'\nallow = ['8000-8100']\ndeny = [23]\n";

    const LIMITED: &str = "default = 'deny'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = 'mcp'\n\
        tools = 'read_secret'\naction = 'deny'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = 'mcp'\n\
        tools = ['search', 'read_*']\nrate = '10/s'\n\
        [[test]]\nfrom = 'tag:a'\nto = 'tag:b'\nallow = 'mcp'\ntool = 'read_file'\n";

    #[test]
    fn a_test_can_name_a_tool() {
        assert!(warnings(&accept(LIMITED, None, &Known::default()).unwrap(), None).is_empty());
        let error = accept(&LIMITED.replace("read_file", "read_secret"), None, &Known::default())
            .unwrap_err();
        let why = error.why.unwrap();
        assert!(why.contains("may not use tool read_secret of mcp on tag:b: rule 1"), "{why}");
        let hidden = parse(&LIMITED.replace("'read_secret'", "'*'")).unwrap();
        assert_eq!(warnings(&hidden, None), ["rule 1 shadows rule 2"]);
    }

    #[test]
    fn limits_that_cannot_work_are_an_error() {
        let keys = "tools=[] tools='' tools='a*b' tools=5 methods='GET,PUT' paths='api' \
            paths='/api/*' paths='/a/../b' paths='/a?b' rate='0/s' rate='5/d' rate=5";
        for wrong in keys.split(' ') {
            let error = parse(&format!("{VALID}{wrong}")).unwrap_err();
            assert!(error.message.starts_with("line "), "{wrong}: {error}");
        }
        let denying = parse(&format!("{VALID}rate = '1/s'\naction = 'deny'")).unwrap_err();
        assert!(denying.message.contains("cannot have `rate`"), "{denying}");
        for built_in in ["ping", "message", "tun", "console", "card"] {
            let text = format!("{}rate = '1/s'", VALID.replace("5432", built_in));
            assert!(parse(&text).unwrap_err().message.contains("is built in"), "{built_in}");
        }
    }

    #[test]
    fn a_printed_policy_parses_to_the_same_rules() {
        let windows = format!("\u{feff}{}", VALID.replace('\n', "\r\n"));
        for text in [VALID, FULL, LIMITED, TEMPLATE, &windows] {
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
        let rule = |list: &str| broad.replace("'*']", &format!("{list}]"));
        let pieces = ["'1-5000'", "'5001-6000'", "'4000-5500'", "'4000-6001'"].map(rule).concat();
        let hidden = check(format!("default = 'deny'\n{pieces}"));
        assert_eq!(hidden, ["rules 1, 2 together shadow rule 3"]);
    }

    #[test]
    fn a_value_that_can_never_match_is_an_error() {
        let services = "'8080/tcp' ':8080' 0 '0' -1 70000 '70000' '08080' '90-80' '80-' '1-70000' \
            '1-2-3' '80,443' '80:90' '80..90' 'web-*' 'SSH' '' 1.5 true";
        for wrong in services.split(' ') {
            let error = parse(&VALID.replace("'5432'", wrong)).unwrap_err();
            assert!(error.message.starts_with("line 6 "), "{wrong}: {error}");
        }
        let members = "[] '' 'group:none' 'tag:DB' 'tag:*' 'tag:d*' '*-db' 'd*b' 'a,b' 'db.other' \
            '10.0.0.1' 'fd00::1' [['a','b'],'c'] 5";
        for wrong in members.split(' ') {
            let text = VALID.replace("'tag:db'", wrong);
            let error =
                accept(&text, Some(&"lab".parse().unwrap()), &Known::default()).unwrap_err();
            assert!(error.message.starts_with("line "), "{wrong}: {error}");
        }
        let open = format!("{}action = 'deny'", VALID.replace("5432", "card"));
        assert!(parse(&open).unwrap_err().message.contains("open to all members"));
    }

    #[test]
    fn a_test_covers_every_member_of_a_group_and_every_port_of_a_range() {
        let known = fleet_of(&["laptop", "cache-*"]);
        assert_eq!(accept(FULL, None, &known), parse(FULL));
        let gap = "[[rule]]\nfrom = '*'\nto = 'cache-*'\nservices = [8050]\naction = 'deny'\n";
        let text = FULL.replace("[[rule]]", &format!("{gap}[[rule]]"));
        let error = accept(&text, None, &known).unwrap_err();
        assert_eq!(error.message, "line 13 of the policy is invalid: test 1 fails");
        assert!(error.why.unwrap().contains("may not use 8050 on cache-*"));
    }

    fn fleet_of(names: &[&str]) -> Known<'static> {
        let members = names.iter().map(|name| Subject::matching(&name.parse().unwrap())).collect();
        Known { ledger: None, members, is_complete: true }
    }

    fn denying(from: &str, service: &str) -> String {
        format!("{VALID}[[test]]\nfrom = '{from}'\nto = 'tag:db'\ndeny = '{service}'\n")
    }

    #[test]
    fn a_test_of_unknown_members_cannot_be_judged() {
        let partial = Known { is_complete: false, ..fleet_of(&["w-2"]) };
        assert!(accept(&denying("w-2", "5432"), None, &partial).is_ok());
        for known in [Known::default(), fleet_of(&["laptop"]), partial] {
            for from in ["w-1", "w-*", &"1".repeat(64)] {
                let error = accept(&denying(from, "5432"), None, &known).unwrap_err();
                assert!(error.message.ends_with("test 1 cannot be judged"), "{from}: {error}");
            }
        }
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
