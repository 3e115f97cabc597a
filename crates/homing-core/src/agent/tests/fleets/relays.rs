//! A fleet's list of relays: who uses which, and who links to whom.

use homing_types::RelayRef;
use homing_types::fleet::rank_relays;

use super::*;

const FIRST: u8 = 9;
const SECOND: u8 = 10;

impl Fleet {
    /// Starts two relays, lists the first, and returns a token that names it.
    fn with_relays() -> (Self, Token) {
        let mut fleet = Self::empty(member);
        fleet.start_relay(FIRST);
        fleet.start_relay(SECOND);
        fleet.world.run_for(secs(3));
        fleet.list(&[FIRST], &[]);
        let token = fleet.token(&[FIRST]);
        (fleet, token)
    }

    fn start_relay(&mut self, n: u8) {
        self.runs += 1;
        self.world.kill(n);
        let (relays, own_relay) = (vec![relay(n)], Some(relay(n)));
        let settings = settings(n, self.runs.into());
        self.world.start(n, Settings { public: true, relays, own_relay, ..settings });
    }

    fn list(&mut self, add: &[u8], remove: &[u8]) {
        self.publish(self.ledger.relay_change(&relays(add), &relays(remove)));
        self.world.run_for(secs(1));
    }

    fn token(&mut self, named: &[u8]) -> Token {
        let mut token = self.invite("worker", lasting);
        token.relays = relays(named);
        token
    }

    /// Starts an agent without a configured relay, and has it join.
    fn start_with(&mut self, n: u8, token: &Token) {
        self.runs += 1;
        self.world.kill(n);
        let token_relays = [(self.ledger.id(), TokenRelays::of(token))].into();
        self.world.start(n, Settings { token_relays, ..settings(n, self.runs.into()) });
        self.join(n, token).unwrap();
        self.world.run_for(secs(1));
    }

    /// Reports the relays that an agent's transport is connected to.
    fn set_connected(&mut self, n: u8, connected: &[u8]) {
        let facts = EndpointFacts {
            relays: relays(connected),
            direct: vec![addr(n)],
            publish_direct: true,
            online: true,
            network: crate::message::Network::default(),
        };
        self.world.input(n, Input::Endpoint(Box::new(facts)));
        self.world.run_for(millis(100));
    }

    /// Returns the relays that an agent's transport was last told to use.
    fn candidates(&self, n: u8) -> Vec<RelayRef> {
        let told = self.world.log.iter().rev().find_map(|(who, output)| match output {
            Output::FleetRelays(all) if *who == n => Some(all.concat()),
            _ => None,
        });
        told.unwrap_or_default()
    }

    fn linked_relays(&self, n: u8) -> Vec<u8> {
        [FIRST, SECOND].into_iter().filter(|relay| self.world.links(n, *relay) > 0).collect()
    }
}

fn relays(numbers: &[u8]) -> Vec<RelayRef> {
    numbers.iter().copied().map(relay).collect()
}

/// Returns the two relays in a member's order of preference.
fn preferred(n: u8) -> [u8; 2] {
    let mut ranked = relays(&[FIRST, SECOND]);
    rank_relays(&id(n).0, &mut ranked);
    if ranked[0] == relay(FIRST) { [FIRST, SECOND] } else { [SECOND, FIRST] }
}

#[test]
fn a_member_follows_the_list_and_links_to_one_relay_in_use() {
    let (mut fleet, token) = Fleet::with_relays();
    fleet.start_with(WORKER, &token);
    assert_eq!(fleet.candidates(WORKER), relays(&[FIRST]));

    let [home, spare] = preferred(WORKER);
    fleet.list(&[SECOND], &[]);
    assert_eq!(fleet.candidates(WORKER), relays(&[home, spare]));
    fleet.set_connected(WORKER, &[home, spare]);
    fleet.world.run_for(secs(15));
    assert_eq!(fleet.linked_relays(WORKER), [home]);

    fleet.world.kill(home);
    fleet.set_connected(WORKER, &[spare]);
    assert_eq!(fleet.linked_relays(WORKER), [spare]);

    fleet.start_relay(home);
    fleet.set_connected(WORKER, &[home, spare]);
    assert!(fleet.linked_relays(WORKER).contains(&home));
    let is_seed = |fleet: &Fleet| fleet.world.agent(WORKER).state.dialer.is_seed(id(spare));
    assert!(is_seed(&fleet), "the new relay may not have heard of every member yet");
    fleet.world.run_for(secs(15));
    assert!(!is_seed(&fleet));
    assert_eq!(fleet.linked_relays(WORKER), [home]);
}

#[test]
fn a_call_that_loses_its_relay_succeeds_and_makes_no_bystander_dial() {
    let members = 20..40;
    let ping = |n| Command::Ping { peer: PeerRef::NodeId(id(n)), timeout: secs(15) };
    for has_spare in [true, false] {
        let (mut fleet, token) = Fleet::with_relays();
        fleet.list(&[SECOND], &[]);
        for n in members.clone() {
            fleet.start_with(n, &token);
            fleet.set_connected(n, &preferred(n));
        }
        fleet.world.run_for(secs(15));
        let moving: Vec<u8> = members.clone().filter(|n| preferred(*n)[0] == FIRST).collect();
        let is_ordinary = |n: &u8| fleet.view(*n).stand_ins.iter().all(|(it, _)| *it != id(*n));
        let moving: Vec<u8> = moving.into_iter().filter(is_ordinary).collect();
        let [caller, bystander, .., callee] = moving[..] else { panic!("too few: {moving:?}") };
        fleet.world.command(caller, ping(bystander)).unwrap();

        fleet.world.log.clear();
        fleet.world.lag = millis(300);
        fleet.world.kill(FIRST);
        if !has_spare {
            fleet.world.kill(SECOND);
        }
        fleet.world.run_for(millis(400));
        let call = fleet.world.begin(caller, ping(callee));
        for n in [caller, bystander, callee] {
            fleet.set_connected(n, if has_spare { &[SECOND] } else { &[] });
        }
        fleet.world.run_for(secs(2));
        let dialled = fleet.world.log.iter().filter_map(|(who, output)| match output {
            Output::Dial { target: DialTarget::Relay(_), .. } => None,
            Output::Dial { target, .. } if *who == bystander => Some(target),
            _ => None,
        });
        let dialled: Vec<_> = dialled.collect();
        assert!(dialled.is_empty(), "{dialled:?}");
        fleet.world.run_for(secs(13));
        assert!(fleet.world.replies[&call].is_ok());
    }
}

#[test]
fn the_call_that_finds_the_relays_silent_reaches_a_member_that_it_never_met() {
    let ping = |n| Command::Ping { peer: PeerRef::NodeId(id(n)), timeout: secs(30) };
    for listed in [&[FIRST][..], &[FIRST, SECOND]] {
        let (mut fleet, token) = Fleet::with_relays();
        if listed.contains(&SECOND) {
            fleet.list(&[SECOND], &[]);
        }
        for n in 20..32 {
            fleet.start_with(n, &token);
            let mut connected = preferred(n).to_vec();
            connected.retain(|relay| listed.contains(relay));
            fleet.set_connected(n, &connected);
        }
        fleet.world.run_for(secs(15));

        // The transport does not notice, and goes on reporting the relays as connected.
        fleet.world.dark.extend(listed);
        let known = &fleet.world.agent(20).state.connections.addresses;
        let (fellows, others): (Vec<u8>, Vec<u8>) = (21..32).partition(|n| known.knows(id(*n)));
        assert!(!fellows.is_empty() && !others.is_empty());
        let calls = [fellows, others]
            .map(|all| all.into_iter().map(|n| fleet.world.begin(20, ping(n))).collect::<Vec<_>>());
        for (calls, wait) in calls.iter().zip([secs(2), secs(1)]) {
            fleet.world.run_for(wait);
            for call in calls {
                let reply = fleet.world.replies.get(call);
                assert!(reply.is_some_and(Result::is_ok), "{listed:?}, {wait:?}: {reply:?}");
            }
        }
    }
}

#[test]
fn a_member_also_links_to_the_next_relay_if_the_node_of_the_first_fails() {
    let (mut fleet, token) = Fleet::with_relays();
    fleet.list(&[SECOND], &[]);
    fleet.start_with(WORKER, &token);
    let [home, spare] = preferred(WORKER);
    fleet.set_connected(WORKER, &[home, spare]);
    fleet.world.run_for(secs(15));
    fleet.world.kill(home);
    fleet.world.run_for(secs(3));
    assert_eq!(fleet.linked_relays(WORKER), [spare]);
}

#[test]
fn a_member_of_two_fleets_asks_each_fleets_own_relay() {
    let (mut fleet, token) = Fleet::with_relays();
    fleet.set_policy(r#"{"default": "allow"}"#);
    for n in [20, WORKER] {
        fleet.start_with(n, &token);
        fleet.set_connected(n, &[FIRST]);
    }

    fleet.signer = key(101);
    fleet.ledger = Ledger::new(FleetId(fleet.signer.public()), "client".parse().unwrap());
    fleet.world.kill(ADMIN);
    fleet.world.disks.remove(&ADMIN);
    fleet.world.start(ADMIN, Settings { relays: relays(&[SECOND]), ..member(ADMIN, 99) });
    fleet.set_policy(r#"{"default": "allow"}"#);
    fleet.list(&[SECOND], &[]);
    let token = fleet.token(&[SECOND]);
    fleet.start_with(21, &token);
    fleet.set_connected(21, &[SECOND]);
    fleet.join(WORKER, &token).unwrap();
    fleet.set_connected(WORKER, &[FIRST, SECOND]);
    fleet.world.run_for(secs(10));

    for (tag, n) in [("tag:worker.research", 20), ("tag:worker.client", 21)] {
        let replicas = fleet.replicas(WORKER, tag, "http").unwrap();
        let found: Vec<_> = replicas.iter().map(|it| (it.peer, it.health)).collect();
        assert_eq!(found, [(id(n), ReplicaHealth::Ready)], "{tag}");
    }
}

#[test]
fn listed_relays_link_to_each_other_until_one_is_removed() {
    let (mut fleet, _) = Fleet::with_relays();
    assert_eq!(fleet.world.links(FIRST, SECOND), 0);
    fleet.list(&[SECOND], &[]);
    let carried = fleet.world.agent(SECOND).fleet_ledger(fleet.ledger.id());
    assert_eq!(carried.map(Ledger::digest), Some(fleet.ledger.digest()));
    assert!(fleet.world.agent(ADMIN).unaware_relays().is_empty());
    assert_ne!(fleet.world.links(FIRST, SECOND), 0);

    // A relay that returns without its data cannot know whom to dial.
    fleet.world.kill(ADMIN);
    fleet.world.kill(SECOND);
    fleet.world.disks.remove(&SECOND);
    fleet.world.run_for(secs(60));
    fleet.start_relay(SECOND);
    fleet.world.run_for(secs(3));
    assert_ne!(fleet.world.links(FIRST, SECOND), 0);

    fleet.start(ADMIN, "laptop");
    fleet.world.run_for(secs(2));
    fleet.list(&[], &[SECOND]);
    let ledger = fleet.world.agent(SECOND).fleet_ledger(fleet.ledger.id()).unwrap();
    assert_eq!(ledger.relays(), relays(&[FIRST]));
    fleet.world.run_for(secs(15));
    assert_eq!(fleet.world.links(FIRST, SECOND), 0);
}

#[test]
fn a_removed_relay_is_not_used_after_a_restart_with_the_old_token() {
    let (mut fleet, token) = Fleet::with_relays();
    fleet.start_with(WORKER, &token);
    fleet.list(&[SECOND], &[FIRST]);
    assert_eq!(fleet.candidates(WORKER), relays(&[SECOND]));

    fleet.world.log.clear();
    fleet.start_with(WORKER, &token);
    assert_eq!(fleet.candidates(WORKER), relays(&[SECOND]));
    assert_eq!(fleet.linked_relays(WORKER), [SECOND]);
    let tokens = [(fleet.ledger.id(), TokenRelays::of(&token))].into();
    let rows = &fleet.world.disks[&WORKER].fleets;
    let at_start = crate::fleets::stored_relay_candidates(id(WORKER), rows, &tokens);
    assert_eq!(at_start, [relays(&[SECOND])]);
}

#[test]
fn a_member_that_missed_the_replacement_of_its_relay_recovers_with_a_new_token() {
    let (mut fleet, old) = Fleet::with_relays();
    fleet.start_with(WORKER, &old);
    fleet.world.kill(WORKER);
    fleet.list(&[SECOND], &[FIRST]);
    let new = fleet.token(&[SECOND]);
    fleet.world.kill(FIRST);

    fleet.start_with(WORKER, &old);
    assert_eq!(fleet.candidates(WORKER), relays(&[FIRST]));
    fleet.join(WORKER, &new).unwrap();
    fleet.world.run_for(secs(5));
    assert_eq!(fleet.candidates(WORKER), relays(&[SECOND]));
    assert_eq!(fleet.linked_relays(WORKER), [SECOND]);
}
