//! Policies, pairwise trust and links on demand.

use super::*;

fn with_dht(n: u8, run: u64) -> Settings {
    Settings { dht: Some(DhtSettings::default()), ..relayed(n, run) }
}

#[test]
fn members_reach_what_the_policy_allows_and_nothing_else() {
    for settings in [member, relayed, with_dht] {
        let (mut fleet, ..) = Fleet::new(settings);
        fleet.world.kill(ADMIN);
        fleet.open_stream(WORKER);
        assert!(fleet.world.command(DB, ping(WORKER)).is_ok());
        assert!(!fleet.authorizes(DB, WORKER, "22") && !fleet.authorizes(WORKER, DB, "5432"));
        assert_refused(fleet.connect(DB, "worker-1", "5432"), "the default is deny");
    }
}

#[test]
fn links_last_only_while_they_are_in_use() {
    let (mut fleet, ..) = Fleet::new(relayed);
    fleet.world.run_for(secs(5));
    assert_eq!(fleet.world.links(WORKER, DB), 0);
    fleet.open_stream(WORKER);
    fleet.command(WORKER, in_use(&[id(DB)])).unwrap();
    fleet.world.run_for(secs(30));
    assert_eq!(fleet.world.links(WORKER, DB), 1);
    fleet.command(WORKER, in_use(&[])).unwrap();
    fleet.world.run_for(secs(30));
    assert_eq!(fleet.world.links(WORKER, DB), 0);
    assert!(!fleet.has_severed(DB, WORKER));
    fleet.world.run_for(secs(660));
    assert!(fleet.world.view(DB, WORKER).is_none());
    fleet.open_stream(WORKER);
}

#[test]
fn a_narrower_policy_closes_only_the_streams_it_denies() {
    let (mut fleet, ..) = Fleet::new(member);
    let scope = |fleet: &Fleet| {
        fleet.world.log.iter().rev().find_map(|entry| match entry {
            (DB, Output::Confine { scope, .. }) => Some(scope.to_string()),
            _ => None,
        })
    };
    fleet.open_stream(WORKER);
    assert!(fleet.authorizes(DB, WORKER, "http"));
    fleet.set_policy(&POLICY.replace("5432", "6432"));
    assert_eq!(scope(&fleet).unwrap(), "http");
    assert!(fleet.authorizes(DB, WORKER, "6432"));
    assert_eq!(scope(&fleet).unwrap(), "6432, http");
}

#[test]
fn a_pairwise_revocation_wins_even_if_the_peer_asks_again() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.open_stream(WORKER);
    fleet.world.command(DB, revoke(WORKER)).unwrap();
    assert!(fleet.has_severed(DB, WORKER));
    fleet.world.run_for(secs(2));
    fleet.world.command(WORKER, handshake(DB)).unwrap();
    fleet.world.run_for(secs(2));
    assert_eq!(fleet.world.state(DB, WORKER), TrustState::Pending);
    let access = fleet.world.agent(DB).access(fleet.world.clock(DB), id(WORKER));
    assert!(!access.relation().is_trusted());
}

#[test]
fn a_narrower_pairwise_grant_wins() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.open_stream(WORKER);
    fleet.world.command(WORKER, handshake(DB)).unwrap();
    fleet.world.run_for(secs(1));
    let services = Some(vec!["http".parse().unwrap()]);
    fleet
        .world
        .command(DB, Command::Approve { peer: name("worker-1"), services, lifetime: None })
        .unwrap();
    assert!(fleet.authorizes(DB, WORKER, "http") && !fleet.authorizes(DB, WORKER, "5432"));
}

#[test]
fn a_message_waits_for_a_member_that_is_away() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.world.kill(DB);
    let draft = Draft {
        kind: MessageKind::Text,
        body: b"hi".to_vec(),
        source: None,
        lifetime: secs(600),
        tag: None,
    };
    fleet.world.command(WORKER, Command::Send { peer: name("postgres"), draft }).unwrap();
    fleet.world.run_for(secs(60));
    fleet.start(DB, "postgres");
    fleet.world.run_for(secs(2));
    assert_eq!(fleet.world.agent(DB).inbox().count(), 1);
}

#[test]
fn a_subscriber_connects_to_possible_publishers() {
    let (mut fleet, ..) = Fleet::new(relayed);
    let topic: homing_types::Topic = "jobs".parse().unwrap();
    fleet
        .world
        .command(WORKER, Command::Messages(MessageCommand::Keep(topic.clone(), true)))
        .unwrap();
    fleet.world.run_for(secs(15));
    let publish = MessageCommand::Publish { topic, body: b"1".to_vec() };
    fleet.world.command(DB, Command::Messages(publish)).unwrap();
    fleet.world.run_for(secs(1));
    assert_eq!(fleet.world.agent(WORKER).inbox().count(), 1);
}

#[test]
fn a_revocation_also_covers_a_membership_that_arrives_later() {
    let (mut fleet, _, worker) = Fleet::new(member);
    fleet.start(3, "worker-3");
    fleet.world.run_for(secs(1));
    fleet.world.command(DB, Command::Resolve { peer: name("worker-3"), timeout: secs(2) }).unwrap();
    fleet.world.command(DB, revoke(3)).unwrap();
    fleet.add(3, "worker-3", &worker);
    assert_eq!(fleet.world.state(DB, 3), TrustState::RevokedByUs);
}
