//! Sends generated requests down every route under generated rules, and compares what the targets
//! saw with `fleet policy test`, with `explain`, and with the rules as they are written.
//!
//! `HOMING_TEST_SEED` chooses other cases.

mod cases;
mod interface;
mod stage;
mod targets;

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};

use homing_testing::namespace::in_namespace;

use self::cases::{Case, Generator, Payload, ROUTES, Route, Rule, Rules};
use self::stage::Stage;

#[test]
fn a_few_cases_get_one_verdict() {
    let outcomes = compare(&Stage::new(false), &ROUTES, 2, ROUTES.len());
    assert!(outcomes.iter().any(|(_, has_arrived)| *has_arrived), "{outcomes:?}");
}

#[test]
fn thousands_of_cases_get_one_verdict() {
    let has_tun = interface::is_available();
    if has_tun && !in_namespace(&interface::NAMESPACE) {
        return;
    }
    let routes: Vec<_> = ROUTES.into_iter().chain(has_tun.then_some(Route::Tun)).collect();
    let outcomes = compare(&Stage::new(has_tun), &routes, 40, 60);
    assert_eq!(outcomes.len(), 2 * routes.len(), "each route serves and refuses: {outcomes:?}");
}

/// Runs the cases, and returns on which routes some arrived and some did not.
fn compare(
    stage: &Stage,
    routes: &[Route],
    policies: usize,
    each: usize,
) -> BTreeSet<(Route, bool)> {
    let seed = std::env::var("HOMING_TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut generator = Generator::new(seed, stage.ports);
    let mut outcomes = BTreeSet::new();
    for round in 0..policies {
        let rules = generator.rules(round);
        stage.apply(&rules);
        let mut faults = Vec::new();
        for route in routes.iter().cycle().take(each) {
            let case = generator.case(*route, &rules);
            let [tested, explained] = stage.predictions(&case);
            let seen = stage.send(&case);
            let is_denied = seen.as_ref().is_some_and(|path| rules.deny(&case, path));
            if is_denied || [tested, explained] != [seen.is_some(); 2] {
                faults.push(format!(
                    "{case:?}: the target saw {seen:?}; a rule denies that: {is_denied}; \
                     policy test allows: {tested}; explain allows: {explained}"
                ));
            }
            outcomes.insert((*route, seen.is_some()));
        }
        assert!(faults.is_empty(), "seed {seed}, policy {round}:\n{rules}\n{}", faults.join("\n"));
    }
    outcomes
}

#[test]
fn a_tool_that_is_denied_at_an_event_stream_is_denied_at_the_url_that_it_announces() {
    let stage = Stage::new(false);
    let denial = Rule::denying_delete(vec!["web".to_owned()], "/sse");
    stage.apply(&Rules { allows_rest: true, list: vec![denial] });
    let case = |id, method, path, payload| Case {
        id,
        route: Route::GatewayPath,
        service: "web".to_owned(),
        method,
        path,
        payload,
    };
    let mut events = BufReader::new(stage.by_tcp(&case(0, "GET", "/sse", Payload::None))).lines();
    assert!(events.any(|line| line.unwrap().contains("/messages")));
    for (id, path) in [(1, "/messages?session=1"), (3, "/messages?session=1&respelled")] {
        assert_eq!(stage.send(&case(id, "POST", path, Payload::Tool("delete"))), None);
        assert!(stage.send(&case(id + 1, "POST", path, Payload::Tool("search"))).is_some());
    }
}
