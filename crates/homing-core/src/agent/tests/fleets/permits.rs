//! The tools and rates that rules and grants leave to a caller.

use std::assert_matches;

use homing_types::permit::{Ask, CallLimits, Filter, GrantLimits, McpAsk};

use super::*;
use crate::audit::entry::Fact;

const TOOLS: &str = r#"{"default": "allow", "rule": [
    {"from": "*", "to": "*", "services": "mcp", "tools": "delete", "action": "deny"}]}"#;

fn approve_tools(whom: u8, tools: &[&str]) -> Command {
    let filter = Filter::new(tools.iter().map(ToString::to_string).collect(), vec![], vec![]);
    let limits = GrantLimits::from([("mcp".parse().unwrap(), CallLimits::new(filter, None))]);
    let (peer, services) = (PeerRef::NodeId(id(whom)), Some(limits.keys().cloned().collect()));
    Command::Limited(limits, Box::new(Command::Approve { peer, services, lifetime: None }))
}

/// Returns the rule by which the database denies the worker a tool, if it does.
fn denial(world: &World, service: &str, tool: &str) -> Option<String> {
    let access = world.agent(DB).access(world.clock(DB), id(WORKER));
    let permit = access.incoming(&service.parse().unwrap()).permit;
    let clause = permit.decide(&Ask { http: None, mcp: Some(McpAsk::Tool(tool)) });
    (!clause.allows).then(|| clause.rule.clone())
}

fn changes(world: &World) -> usize {
    world.log.iter().filter(|entry| matches!(entry, (DB, Output::PermitsChanged { .. }))).count()
}

#[test]
fn a_rule_about_a_tool_is_announced_once_and_covers_the_port_of_its_service() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.open_stream(WORKER);
    let before = changes(&fleet.world);
    fleet.set_policy(TOOLS);
    assert!(changes(&fleet.world) > before && fleet.authorizes(DB, WORKER, "mcp"));
    assert_eq!(denial(&fleet.world, "mcp", "delete").unwrap(), "research rule 1");
    assert_eq!(denial(&fleet.world, "mcp", "search"), None);
    assert_eq!(denial(&fleet.world, "8000", "delete"), None);

    let ports = ["mcp", "8000"].map(|name| (name.parse().unwrap(), vec![8000]));
    fleet.command(DB, FleetCommand::ExposedPorts(ports.into())).unwrap();
    assert_eq!(denial(&fleet.world, "8000", "delete").unwrap(), "research rule 1");

    fleet.world.run_for(secs(60));
    let settled = changes(&fleet.world);
    fleet.world.run_for(secs(120));
    assert_eq!(changes(&fleet.world), settled);
}

#[test]
fn a_members_grant_and_the_policy_must_both_allow_a_tool() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.open_stream(WORKER);
    fleet.set_policy(TOOLS);
    fleet.world.command(WORKER, handshake(DB)).unwrap();
    fleet.world.run_for(secs(3));
    fleet.world.command(DB, approve_tools(WORKER, &["search", "delete"])).unwrap();
    assert_eq!(denial(&fleet.world, "mcp", "search"), None);
    assert_eq!(denial(&fleet.world, "mcp", "delete").unwrap(), "research rule 1");
    assert_eq!(denial(&fleet.world, "mcp", "write").unwrap(), "grant");
}

#[test]
fn a_grants_limits_are_audited_and_stay_until_they_are_removed() {
    let mut world = World::friends();
    let (peer, before) = (PeerRef::NodeId(id(WORKER)), changes(&world));
    world.command(DB, approve_tools(WORKER, &["search"])).unwrap();
    assert!(changes(&world) > before);
    let is_audited = |(_, output): &(u8, Output)| {
        let Output::Audit { fact, .. } = output else { return false };
        matches!(&**fact, Fact::Trust(c) if c.limits.as_deref() == Some("mcp (tools search)"))
    };
    assert!(world.log.iter().any(is_audited));

    let renew = Command::Approve { peer: peer.clone(), services: None, lifetime: Some(secs(600)) };
    world.command(DB, renew).unwrap();
    assert_eq!(denial(&world, "mcp", "delete").unwrap(), "grant");
    let services = Some(vec!["all".parse().unwrap()]);
    let widen = Command::Approve { peer, services, lifetime: None };
    assert_matches!(world.command(DB, widen), Err(Failure::Invalid(_)));

    world.command(DB, revoke(WORKER)).unwrap();
    world.run_for(secs(3));
    world.command(WORKER, handshake(DB)).unwrap();
    world.run_for(secs(3));
    world.command(DB, approve(WORKER)).unwrap();
    assert_eq!(denial(&world, "mcp", "search"), None);
    assert_eq!(denial(&world, "mcp", "delete").unwrap(), "grant");

    world.command(DB, Command::Limited(GrantLimits::new(), Box::new(approve(WORKER)))).unwrap();
    assert_eq!(denial(&world, "mcp", "delete"), None);
}
