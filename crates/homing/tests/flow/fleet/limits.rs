//! The commands that write, show and test limits on tools, methods, paths and rates.

use serde_json::json;

use super::{Fleet, LOOPBACK, set_policy, write};
use crate::support::{Home, establish_trust, relay};

#[test]
fn a_policy_shows_and_tests_its_limits() {
    let Fleet { admin, .. } = &Fleet::new();
    let policy = "default = 'deny'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = 'api'\n\
        methods = ['GET']\npaths = ['/v1/']\nrate = '10/s'\n\
        [[rule]]\nfrom = 'tag:ops'\nto = '*'\nservices = ['*', 'console']\n";
    set_policy(admin, policy);
    let rules = &admin.json(&["fleet", "policy", "show"])["rules"];
    let (rule, wide) = (&rules[0], &rules[1]);
    assert!(wide["services"].is_null() && wide["also_services"] == json!(["console"]), "{wide}");
    assert_eq!((&rule["paths"], &rule["rate"]), (&json!(["/v1/"]), &json!("10/s")));
    let exit = |request: &[&str]| {
        admin.run(&[&["fleet", "policy", "test", "tag:a", "tag:b", "api"], request].concat()).code
    };
    assert_eq!(exit(&[]), 0);
    assert_eq!(exit(&["--path", "/v1/items"]), 0);
    assert_eq!(exit(&["--path", "/v10"]), 5);
    assert_eq!(exit(&["--method", "POST", "--path", "/v1/items"]), 5);
}

#[test]
fn a_denial_that_closes_tun_is_pointed_out() {
    let home = Home::new();
    let policy = "default = 'deny'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = 'tun'\n\
        [[rule]]\nfrom = 'tag:ci'\nto = '*'\nservices = 22\naction = 'deny'\n";
    let review = home.json(&["fleet", "policy", "check", &write(&home, "policy.toml", policy)]);
    assert!(review["warnings"].to_string().contains("rule 2 also takes tun"), "{review}");
}

#[test]
fn a_grants_limits_come_back_after_a_move_with_only_the_key() {
    let (_relay, url) = relay();
    let start = |mut home: Home, name: &str| {
        home.start(&[&["--hostname", name, "--relay", url.as_str()], &LOOPBACK[..]].concat());
        home
    };
    let (mut owner, caller) = (start(Home::new(), "owner"), start(Home::new(), "caller"));
    establish_trust(&caller, &owner, "owner");
    let expected = json!([{"service": "mcp", "tools": ["search"], "rate": "10/s"}]);
    let limits = ["--service", "mcp", "--tool", "search", "--rate", "10/s"];
    let change = owner.json(&[&["approve", "caller", "--allow", "ssh"], &limits[..]].concat());
    assert_eq!(change["limits"], expected);
    caller.until_json(&["trust", "show", "owner"], |shown| shown["limits_by_peer"] == expected);

    owner.kill();
    let owner = start(owner.with_same_key(), "owner");
    let show = ["trust", "show", &caller.node_id()];
    let shown = owner.until_json(&show, |shown| shown["limits"] == expected);
    assert_eq!(shown["trust"]["allowed"], json!(["mcp", "ssh"]));
    assert!(owner.run(&show).stdout.contains("limited: mcp (tools search; at most 10/s)"));
}
