//! Rules and grants that name tools, methods, paths or a rate.

use std::assert_matches;

use data_encoding::HEXLOWER;
use homing_types::fleet::{Party, Policy, Reason, Verdict};
use homing_types::permit::{Ask, Backend, CallLimits, ExampleRequest, Filter, GrantLimits, McpAsk};
use homing_types::sign1::{self, Domain};
use homing_types::statement::SignedStatement;
use homing_types::{
    Name, NodeId, Service, Statement, StatementError, StatementKind, UnverifiedStatement, cbor,
};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};

use crate::formats::arbitrary::{key, now, statement_of};
use crate::formats::vectors_file::compare;

const ANYONE: Party<'static> =
    Party { node_id: NodeId([1; 32]), name: None, tags: &[], uses: None, offers: None };

fn service(text: &str) -> Service {
    text.parse().expect("a valid service")
}

/// Builds a policy whose rules apply to all members.
fn policy(default: &str, rules: &[Value]) -> Policy {
    let mut rules = rules.to_vec();
    for rule in &mut rules {
        rule["from"] = json!("*");
        rule["to"] = json!("*");
    }
    serde_json::from_value(json!({"default": default, "rule": rules})).expect("a valid policy")
}

fn decide(policy: &Policy, called: &str, ports: &[u16]) -> Verdict {
    policy.decide_exposed(ANYONE, ANYONE, &service(called), ports)
}

fn tool(name: &str) -> Ask<'_> {
    Ask { http: None, mcp: Some(McpAsk::Tool(name)) }
}

fn lab() -> Name {
    "lab".parse().expect("a valid name")
}

fn rules() -> impl Strategy<Value = Vec<Value>> {
    let limits = vec![
        json!({}),
        json!({"require": "tdx"}),
        json!({"rate": "1/s"}),
        json!({"tools": ["search"]}),
        json!({"tools": ["de*"], "rate": "5/m"}),
        json!({"methods": ["GET"], "paths": ["/api/"]}),
        json!({"action": "deny"}),
        json!({"action": "deny", "tools": ["delete"]}),
        json!({"action": "deny", "paths": ["/api/admin"]}),
    ];
    let services = select(vec!["*", "mcp", "80", "79-81", "tun"]);
    let rule = (select(limits), services).prop_map(|(mut rule, listed)| {
        rule["services"] = json!([listed]);
        rule
    });
    vec(rule, 0..6)
}

/// Applies the first rule that matches a request to the service `mcp`, as the manual describes it.
fn reference(default: &str, rules: &[Value], [name, method, path]: [&str; 3]) -> bool {
    let lists = |list: &Value, given: &str| match list[0].as_str() {
        Some(entry) => given.starts_with(entry.trim_end_matches('*')),
        None => true,
    };
    let first = rules.iter().find(|rule| {
        (rule["services"][0] == "*" || rule["services"][0] == "mcp")
            && lists(&rule["tools"], name)
            && lists(&rule["methods"], method)
            && lists(&rule["paths"], path)
    });
    first.map_or(default == "allow", |rule| rule["action"] != "deny")
}

proptest! {
    #![proptest_config(
        ProptestConfig { cases: 256, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() }
    )]

    #[test]
    fn the_first_rule_that_matches_a_request_decides(default in select(vec!["allow", "deny"]), rules in rules()) {
        let written = policy(default, &rules);
        let signed: Policy = cbor::decode(&cbor::encode(&written), 50_000).unwrap();
        prop_assert_eq!(&signed, &written);
        let verdict = decide(&signed, "mcp", &[]);
        let (permit, exposed) = (verdict.permit(&lab()), decide(&signed, "mcp", &[80]).permit(&lab()));
        for name in ["search", "delete", "other"] {
            for (method, path) in [("GET", "/api/a"), ("POST", "/api/a"), ("GET", "/api/admin"), ("GET", "/")] {
                let ask = Ask { http: Some((method, path)), ..tool(name) };
                let expected = reference(default, &rules, [name, method, path]);
                prop_assert_eq!(permit.decide(&ask).allows, expected, "{:?}", ask);
                prop_assert_eq!(verdict.for_request(&ask).allowed, expected, "{:?}", ask);
                prop_assert!(expected || !exposed.decide(&ask).allows, "{:?}", ask);
            }
        }
    }
}

#[test]
fn a_name_has_its_own_limits_and_those_of_its_port() {
    let rules = [
        json!({"services": "80", "tools": ["search", "delete"], "rate": "1/m"}),
        json!({"services": "80", "action": "deny"}),
        json!({"services": "mcp", "tools": ["search", "read"], "rate": "5/s"}),
    ];
    let permit = decide(&policy("deny", &rules), "mcp", &[80]).permit(&lab());
    let decided = |name| {
        let clause = permit.decide(&tool(name));
        (clause.allows, clause.rule.as_str())
    };
    assert_eq!(decided("search"), (true, "lab rule 1"));
    assert_eq!(decided("read"), (false, "lab rule 2"));
    assert_eq!(decided("delete"), (false, "lab default"));
    let tried = permit.passed_over(&Ask::default());
    assert_eq!(Vec::from_iter(tried.iter().map(|c| &c.rule)), ["lab rule 3", "lab rule 1"]);
}

#[test]
fn limits_close_tun_and_leave_the_other_built_in_services_alone() {
    let limited = json!({"services": "*", "tools": "delete", "action": "deny"});
    let mut rules = vec![json!({"services": "tun"}), limited];
    let closed = policy("allow", &rules);
    assert_eq!(decide(&closed, "tun", &[]).reason, Reason::BypassesLimits { number: 2 });
    assert!(decide(&closed, "message", &[]).permit(&lab()).is_unlimited());
    rules.insert(0, json!({"services": "*"}));
    assert!(decide(&policy("allow", &rules), "tun", &[]).allowed);
}

#[test]
fn a_denied_port_closes_tun_but_a_final_denial_of_all_does_not() {
    let is_open = |denied: &str| {
        let rules = [json!({"services": "tun"}), json!({"services": denied, "action": "deny"})];
        decide(&policy("allow", &rules), "tun", &[]).allowed
    };
    assert_eq!(["22", "ssh", "*", "message"].map(is_open), [false, false, true, true]);
}

#[test]
fn a_denial_holds_under_every_name_of_its_place() {
    let web = |base: &str, inherited: &str| Backend::Web {
        base: base.to_owned(),
        inherited: vec![inherited.to_owned()],
    };
    for (denied, backend, path, expected) in [
        ("/mcp", Backend::Stdio, None, false),
        ("/mcp", Backend::Stdio, Some("/"), false),
        ("/mcp", web("/mcp", ""), None, false),
        ("/mcp", Backend::Bytes, Some("/other"), false),
        ("/app/admin", web("/app", ""), Some("/admin/users"), false),
        ("/app/admin", web("/app", ""), Some("/public"), true),
        ("/app/admin", web("", ""), Some("/admin"), true),
        ("/app", web("/app", ""), Some("/public"), false),
        ("/admin", web("", "/app"), Some("/app/admin"), false),
    ] {
        for tools in [None, Some("delete")] {
            let mut rule = json!({"services": "mcp", "paths": denied, "action": "deny"});
            if let Some(tools) = tools {
                rule["tools"] = json!(tools);
            }
            let permit = decide(&policy("allow", &[rule]), "mcp", &[]).permit(&lab());
            let example = ExampleRequest::new(Some("delete"), None, path).unwrap();
            let allowed = permit.at(Some(backend.clone())).predict(example.as_ref()).allowed;
            assert_eq!(allowed, expected, "{denied} {tools:?} {backend:?} {path:?}");
        }
    }
}

#[test]
fn a_requirement_of_any_rule_holds_for_the_stream() {
    let rules = [
        json!({"services": "mcp", "tools": "search"}),
        json!({"services": "mcp", "tools": "write", "require": "tdx"}),
        json!({"services": "mcp", "tools": "delete", "require": "tpm"}),
    ];
    let verdict = decide(&policy("deny", &rules), "mcp", &[]);
    assert_eq!(verdict.requirement, "tdx".parse().ok());
    assert!(verdict.for_request(&tool("write")).allowed);
    let second = verdict.for_request(&tool("delete"));
    assert_eq!((second.allowed, second.reason), (false, Reason::SecondRequirement { number: 3 }));
}

#[test]
fn an_example_request_is_completed() {
    let shown = |tool, method, path| {
        ExampleRequest::new(tool, method, path).map(|request| request.map(|r| r.to_string()))
    };
    assert_eq!(shown(None, None, None), Ok(None));
    assert_eq!(shown(None, None, Some("/a?b")), Ok(Some("GET /a".to_owned())));
    assert_eq!(shown(Some("x"), None, Some("/mcp")), Ok(Some("tool x by POST /mcp".to_owned())));
    assert!(shown(None, None, Some("a")).is_err());
}

fn only_search() -> CallLimits {
    CallLimits::new(Filter::new(vec!["search".into()], vec![], vec![]), "10/s".parse().ok())
}

fn grant(services: Option<&[&str]>, limited: &str) -> Result<SignedStatement, StatementError> {
    let services = services.map(|list| list.iter().copied().map(service).collect());
    let limits = GrantLimits::from([(service(limited), only_search())]);
    Statement { services, ..statement_of(&key(1), StatementKind::Grant, key(2).node_id()) }
        .sign_limiting(&key(1), None, None, None, limits)
}

fn read(bytes: &[u8]) -> SignedStatement {
    UnverifiedStatement::parse(bytes).and_then(|s| s.verify(now())).expect("a valid statement")
}

#[test]
fn a_limited_service_is_not_granted_for_a_version_that_cannot_read_the_limits() {
    let signed = grant(Some(&["ssh", "mcp"]), "mcp").unwrap();
    assert_eq!(read(signed.bytes()), signed);
    assert_eq!(signed.scope().to_string(), "mcp, ssh");
    let (payload, _) = sign1::parse(signed.bytes(), 1_000).unwrap();
    assert_eq!(cbor::decode::<Statement>(payload, 1_000).unwrap().scope().to_string(), "ssh");

    // The payload ends with the rate, here in a unit that this version does not know.
    let mut later = payload.to_vec();
    *later.last_mut().unwrap() = b'd';
    let later = read(&sign1::sign(&key(1), Domain::TrustStatement, &later));
    assert_eq!((later.scope().to_string(), later.limits().len()), ("ssh".to_owned(), 0));
}

#[test]
fn limits_that_could_be_bypassed_are_not_signed() {
    for (services, limited) in [
        (None, "mcp"),
        (Some(&["mcp", "tun"][..]), "mcp"),
        (Some(&["ssh"][..]), "mcp"),
        (Some(&["message"][..]), "message"),
    ] {
        let refused = grant(services, limited);
        assert_matches!(refused, Err(StatementError::CallLimits(_)), "{services:?}");
    }
}

fn example_policy() -> Policy {
    let rules = [
        json!({"services": "mcp", "tools": "delete", "action": "deny"}),
        json!({"services": "api", "methods": "GET", "paths": "/v1/", "rate": "100/m"}),
    ];
    policy("allow", &rules)
}

#[test]
fn a_policy_that_0_5_0_signed_keeps_its_meaning() {
    // Key 2 has the stand-in rules for older members, and key 5 the policy itself.
    let stored = "\
        a301010282a501820180028201800381636d637005757464782c757067726164655f686f6d696e673d303006\
        7839746869732076657273696f6e206f6620486f6d696e672063616e6e6f74206170706c7920746869732072\
        756c653b2075706772616465206974a5018201800282018003816361706905757464782c757067726164655f\
        686f6d696e673d3030067839746869732076657273696f6e206f6620486f6d696e672063616e6e6f74206170\
        706c7920746869732072756c653b2075706772616465206974055846a401010282a501820180028201800381\
        636d6370040207816664656c657465a601820180028201800381636170690881634745540981642f76312f0a\
        653130302f6d03800480";
    let stored = HEXLOWER.decode(stored.as_bytes()).unwrap();
    assert_eq!(cbor::decode::<Policy>(&stored, 50_000), Ok(example_policy()));
}

#[test]
fn vectors() {
    let (written, signed) = (example_policy(), grant(Some(&["mcp", "ssh"]), "mcp").unwrap());
    let made = json!({
        "statement": {
            "spec": "spec/03-trust.md",
            "services": signed.services,
            "limits": {"mcp": {"tools": ["search"], "rate": "10/s"}},
            "signed": HEXLOWER.encode(signed.bytes()),
        },
        "policy": {
            "spec": "spec/20-fleets.md",
            "written": written,
            "encoded": HEXLOWER.encode(&cbor::encode(&written)),
        },
    });
    compare("limits.json", &made);
}
