//! The order of a first contact between members.

use super::*;
use crate::message::Message;

impl Fleet {
    /// Builds a fleet whose members are linked only to the relay.
    fn before_first_call() -> Self {
        let (mut fleet, ..) = Self::new(member);
        fleet.world.run_for(secs(30));
        assert_eq!(fleet.world.links(WORKER, DB), 0);
        fleet.world.log.clear();
        fleet
    }

    fn logged(&self, n: u8, pick: impl Fn(&Output) -> bool) -> usize {
        self.world.log.iter().filter(|(who, output)| *who == n && pick(output)).count()
    }

    fn linked_doors(&self) -> Vec<Door> {
        self.world.view(WORKER, DB).unwrap().links.iter().map(|link| link.door).collect()
    }
}

fn is_candidates(output: &Output) -> bool {
    matches!(output, Output::Send { message: Message::Candidates(_), .. })
}

#[test]
fn a_first_stream_needs_a_lookup_a_dial_and_one_exchange() {
    let mut fleet = Fleet::before_first_call();
    let began = fleet.world.now;
    fleet.open_stream(WORKER);
    // In this world a round trip takes 10 ms, and a dial 5 ms.
    assert!(fleet.world.now.since(began) < millis(30), "{:?}", fleet.world.now.since(began));
    fleet.world.run_for(secs(3));
    assert_eq!(fleet.linked_doors(), [Door::Main]);
    for n in [WORKER, DB] {
        assert_eq!(fleet.logged(n, is_candidates), 2, "once on each link");
    }
}

#[test]
fn a_first_stream_may_finish_when_its_caller_moves() {
    let mut fleet = Fleet::before_first_call();
    fleet.open_stream(WORKER);
    fleet.world.run_for(millis(50));
    // The old instance keeps its links.
    fleet.world.start(WORKER, Settings { name: "worker-1".parse().ok(), ..member(WORKER, 99) });
    fleet.world.run_for(millis(500));
    let known = fleet.world.view(DB, WORKER).unwrap().record.unwrap();
    assert_eq!(known.instance, instance(WORKER, 99, 1));
    assert_eq!(fleet.logged(DB, |output| matches!(output, Output::Expel { .. })), 0);
}

#[test]
fn early_candidates_get_a_stranger_nothing() {
    let mut fleet = Fleet::before_first_call();
    fleet.start(5, "stranger");
    fleet.world.run_for(secs(2));
    fleet.world.command(5, handshake(DB)).unwrap();
    fleet.world.run_for(secs(1));
    let candidates = crate::message::Candidates {
        endpoint: fleet.world.nodes[&5].settings.instance,
        proof: None,
        direct: vec![addr(5)],
        relays: Vec::new(),
        network: crate::message::Network::default(),
        port_prediction: None,
    };
    let link = fleet.world.view(DB, 5).unwrap().links[0].link;
    fleet.world.inject(DB, link, Message::Candidates(candidates));
    fleet.world.run_for(secs(3));
    assert_eq!(fleet.logged(5, is_candidates) + fleet.logged(DB, is_candidates), 0);
    assert_eq!(fleet.logged(DB, |o| matches!(o, Output::Admit { .. } | Output::Dial { .. })), 0);
}

#[test]
fn the_caller_alone_links_the_main_doors_after_its_first_call() {
    for (caller, host, name) in [(WORKER, DB, "postgres"), (DB, WORKER, "worker-1")] {
        let mut fleet = Fleet::before_first_call();
        fleet.connect(caller, name, "ping").unwrap();
        fleet.world.run_for(millis(500));
        assert_eq!(fleet.linked_doors(), [Door::Front]);
        // Losing the relay's path meanwhile does not disconnect them.
        fleet.world.block(caller, host);
        fleet.world.run_for(secs(4));
        assert_eq!(fleet.linked_doors(), [Door::Main]);
        assert_eq!(fleet.logged(host, |output| matches!(output, Output::Dial { .. })), 0);
        let is_loss = |o: &Output| matches!(o, Output::Notify(Event::PeerDisconnected { .. }));
        assert_eq!(fleet.logged(caller, is_loss), 0);
    }
}

#[test]
fn a_caller_that_a_rule_names_waits_for_the_relays_word_on_that_name() {
    let mut fleet = Fleet::before_first_call();
    fleet.set_policy(&POLICY.replace("tag:worker", "worker-1"));
    fleet.world.block(DB, 9);
    assert!(fleet.connect(WORKER, "postgres", "5432").is_err());
    assert_eq!(fleet.logged(DB, |output| matches!(output, Output::Admit { .. })), 0);
    fleet.world.run_for(secs(8));
    fleet.open_stream(WORKER);
}
