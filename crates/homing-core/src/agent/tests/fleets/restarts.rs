//! Calls that cross the restart of their host.

use std::assert_matches;

use super::*;

const RELAY: u8 = 9;

fn call(fleet: &mut Fleet) -> Result<Answer, Failure> {
    let service = "5432".parse().unwrap();
    let connect = Command::Connect { peer: name("postgres"), service, timeout: millis(1_700) };
    fleet.world.command(WORKER, connect)
}

#[test]
fn a_caller_that_has_missed_the_notice_of_a_drain_gets_it_from_the_relay() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.world.run_for(secs(30));
    fleet.open_stream(WORKER);
    fleet.world.block(WORKER, DB);
    fleet.set_draining(DB, true);
    fleet.world.command(DB, Command::Stop).unwrap();
    fleet.world.run_for(millis(100));
    let now = fleet.world.clock(WORKER);
    assert!(fleet.world.agent(WORKER).expects_successor(now, &name("postgres")));
}

#[test]
fn a_new_instance_is_busy_at_first_and_offline_if_it_stays_silent() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.open_stream(WORKER);
    fleet.start(DB, "postgres");
    let moved = fleet.world.nodes[&DB].settings.instance;
    for _ in 0..100 {
        if fleet.world.view(WORKER, DB).unwrap().record.unwrap().instance != moved {
            fleet.world.run_for(millis(1));
        }
    }
    fleet.world.dark.insert(DB);
    assert_matches!(call(&mut fleet), Err(Failure::Busy { .. }));
    fleet.world.run_for(secs(3));
    assert_matches!(call(&mut fleet), Err(Failure::Offline { .. }));
}

#[test]
fn a_dead_host_is_offline_at_the_first_call_whatever_its_relay_has_noticed() {
    for delay in [0, 500, 1_000, 1_500, 5_000] {
        let (mut fleet, _, token) = Fleet::new(member);
        fleet.add(3, "worker-2", &token);
        fleet.world.run_for(secs(30));
        fleet.world.dark.insert(DB);
        fleet.world.begin(3, ping(DB));
        fleet.world.run_for(millis(delay));
        let outcome = call(&mut fleet);
        assert_matches!(outcome, Err(Failure::Offline { .. }), "{delay} ms: {outcome:?}");
    }
}

#[test]
fn a_member_that_knows_its_relay_from_the_dht_dials_it_once() {
    let with_dht = |n, run| Settings { dht: Some(DhtSettings::default()), ..member(n, run) };
    let (mut fleet, ..) = Fleet::new(with_dht);
    fleet.world.kill(RELAY);
    let main = instance(RELAY, 2, 1);
    fleet.world.start(RELAY, Settings { public: true, main, ..with_dht(RELAY, 2) });
    fleet.world.run_for(secs(90));
    let stored = &mut fleet.world.disks.get_mut(&DB).unwrap().dht_contacts;
    stored.retain(|contact| contact.id == id(RELAY));
    assert_eq!(stored.len(), 1);
    fleet.world.log.clear();
    fleet.start(DB, "postgres");
    let is_dial = |entry: &&(u8, Output)| matches!(entry, (DB, Output::Dial { .. }));
    assert_eq!(fleet.world.log.iter().filter(is_dial).count(), 1);
}

#[test]
fn the_first_answer_about_a_member_shows_that_its_stop_was_planned() {
    let (mut fleet, ..) = Fleet::new(member);
    fleet.world.run_for(secs(30));
    fleet.set_draining(DB, true);
    fleet.world.command(DB, Command::Stop).unwrap();
    fleet.world.run_for(secs(1));
    fleet.world.begin(WORKER, Command::Ping { peer: name("postgres"), timeout: secs(1) });
    fleet.world.run_for(millis(50));
    let now = fleet.world.clock(WORKER);
    assert!(fleet.world.agent(WORKER).expects_successor(now, &name("postgres")));
}
