//! An approval grants what was shown, or nothing.

use std::assert_matches;

use homing_types::Scope;
use homing_types::permit::{CallLimits, Filter, GrantLimits};

use super::world::*;
use crate::io::*;
use crate::view::RequestView;

fn limits(tools: &str, methods: &str, paths: &str, rate: &str) -> GrantLimits {
    let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    let filter = Filter::new(list(tools), list(methods), list(paths));
    [("mcp".parse().unwrap(), CallLimits::new(filter, rate.parse().ok()))].into()
}

fn request(services: &str, seconds: Option<u64>) -> Command {
    Command::Handshake {
        peer: PeerRef::NodeId(id(2)),
        reason: None,
        services: Some(services.split(' ').map(|name| name.parse().unwrap()).collect()),
        lifetime: seconds.map(secs),
    }
}

fn limited(limits: GrantLimits) -> Command {
    Command::Limited(limits, Box::new(request("mcp", None)))
}

fn ask(world: &mut World, request: Command) -> RequestView {
    world.command(1, request).unwrap();
    world.run_for(secs(2));
    world.view(2, 1).unwrap().trust.request().unwrap()
}

fn answer(world: &mut World, shown: Option<&RequestView>) -> Result<Answer, Failure> {
    let id = shown.map(|shown| shown.id.clone());
    let answer = world.command(2, Command::Answering(id, Box::new(approve(1))));
    world.run_for(secs(2));
    answer
}

fn assert_grants(world: &mut World, shown: &RequestView) {
    answer(world, Some(shown)).unwrap();
    let grant = world.view(2, 1).unwrap().trust.ours.unwrap();
    assert_eq!(grant.scope(), shown.scope);
    assert_eq!(*grant.limits(), shown.limits);
    assert_eq!(grant.expires, shown.expires);
}

#[test]
fn a_change_to_any_term_voids_an_approval_of_the_earlier_request() {
    for (narrow, wide) in [
        (request("mcp", None), request("mcp ssh", None)),
        (request("mcp", Some(3_600)), request("mcp", Some(7_200))),
        (limited(limits("search", "", "", "")), limited(GrantLimits::new())),
        (limited(limits("", "GET", "", "")), limited(limits("", "GET PUT", "", ""))),
        (limited(limits("", "", "/a/b", "")), limited(limits("", "", "/a", ""))),
        (limited(limits("", "", "", "1/m")), limited(limits("", "", "", "1/s"))),
    ] {
        let mut world = World::pair();
        let shown = ask(&mut world, narrow);
        let current = ask(&mut world, wide);
        for stale in [Some(&shown), None] {
            assert_matches!(answer(&mut world, stale), Err(Failure::RequestChanged { .. }));
        }
        assert_grants(&mut world, &current);
        let repeated = answer(&mut world, Some(&current));
        assert_matches!(repeated, Ok(Answer::Trust { changed: false, .. }));
    }
}

#[test]
fn a_request_for_less_does_not_bring_back_a_revoked_grants_tools() {
    let mut world = World::pair();
    let first = ask(&mut world, limited(limits("delete search", "", "", "")));
    assert_grants(&mut world, &first);
    world.command(2, revoke(1)).unwrap();
    world.run_for(secs(2));
    let second = ask(&mut world, limited(limits("search", "", "", "")));
    assert_eq!(second.limits, limits("search", "", "", ""));
    assert_grants(&mut world, &second);
}

#[test]
fn a_request_for_more_is_not_shown_with_the_limits_of_the_other_direction() {
    let mut world = World::pair();
    ask(&mut world, limited(limits("search", "", "", "")));
    let services = Some(vec!["ping".parse().unwrap()]);
    let peer = PeerRef::NodeId(id(1));
    world.command(2, Command::Approve { peer, services, lifetime: None }).unwrap();
    world.run_for(secs(2));
    let shown = ask(&mut world, request("mcp", None));
    assert!(shown.limits.is_empty());
    ask(&mut world, request("all", None));
    assert_matches!(answer(&mut world, Some(&shown)), Err(Failure::RequestChanged { .. }));
    answer(&mut world, None).unwrap();
    assert_ne!(world.view(2, 1).unwrap().trust.ours.unwrap().scope(), Scope::All);
}

#[test]
fn every_way_to_renew_repeats_the_services_limits_and_length() {
    let reject = || Command::Reject { peer: PeerRef::NodeId(id(1)) };
    let ways = [
        vec![(1, handshake(2)), (2, approve(1))],
        vec![(1, request("mcp ssh web", Some(3_600))), (2, approve(1))],
        vec![(2, approve(1))],
        vec![(2, handshake(1))],
        vec![(1, handshake(2)), (2, reject()), (1, handshake(2)), (2, approve(1))],
        vec![(2, revoke(1)), (1, request("all", None)), (2, approve(1))],
    ];
    let offers =
        [handshake(2), request("mcp", None), Command::Offering(Vec::new(), Box::new(handshake(2)))];
    for (way, first) in ways.iter().flat_map(|way| offers.iter().map(move |first| (way, first))) {
        let mut world = World::pair();
        let terms = |world: &mut World| {
            let trust = world.view(2, 1).unwrap().trust;
            let (ours, theirs) = (trust.ours.unwrap(), trust.theirs.unwrap());
            ((trust.state, ours.scope(), ours.limits().clone(), ours.length()), theirs.scope())
        };
        let grant = |services: &str, lifetime| {
            let services = Some(services.split(' ').map(|name| name.parse().unwrap()).collect());
            let approval = Command::Approve { peer: PeerRef::NodeId(id(1)), services, lifetime };
            Command::Limited(limits("search", "", "", ""), Box::new(approval))
        };
        ask(&mut world, first.clone());
        world.command(2, grant("mcp", Some(secs(20)))).unwrap();
        world.run_for(secs(10));
        // This gives the grant a new date, but not a new period.
        world.command(2, grant("mcp web", None)).unwrap();
        let (granted, offered) = terms(&mut world);
        assert_eq!(granted.3, Some(secs(20)));
        world.run_for(secs(11));
        for (agent, command) in way {
            world.command(*agent, command.clone()).unwrap();
            world.run_for(secs(3));
        }
        let (renewed, offered_again) = terms(&mut world);
        assert_eq!(renewed, granted, "{first:?}, {way:?}");
        assert!(offered == Scope::All || offered_again == offered, "{first:?}, {way:?}");
    }
}

#[test]
fn a_request_for_more_outlasts_the_revocation_of_other_agents() {
    let mut world = World::fleet(&[1, 2, 3, 4]);
    let first = ask(&mut world, request("mcp", None));
    assert_grants(&mut world, &first);
    let shown = ask(&mut world, request("web", None));
    for other in [3, 4] {
        world.shake_hands(other, 2);
        world.command(2, revoke(other)).unwrap();
        world.run_for(secs(2));
    }
    let held = |world: &World| world.view(1, 2).unwrap().trust.theirs.unwrap();
    assert_eq!(Some(held(&world)), world.view(2, 1).unwrap().trust.ours);
    answer(&mut world, Some(&shown)).unwrap();
    assert!(held(&world).scope().covers(&"web".parse().unwrap()));
}
