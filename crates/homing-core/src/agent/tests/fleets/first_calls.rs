//! The order of a first contact between members.

use super::*;
use crate::introductions::{IntroductionMessage, Request, Step, Welcome};
use crate::limits::{DIAL_WINDOW_MIN, PROBES_PER_SECOND_MAX};
use crate::links::hello::sign_proof;
use crate::message::{ByeReason, Message};

impl Fleet {
    /// Builds a fleet whose members are linked only to the relay.
    fn before_first_call() -> Self {
        let (mut fleet, ..) = Self::new(member);
        fleet.world.run_for(secs(30));
        assert_eq!(fleet.world.links(WORKER, DB), 0);
        fleet.world.log.clear();
        fleet
    }

    /// Builds such a fleet with further workers, and lists them.
    fn with_callers(count: usize) -> (Self, Vec<u8>) {
        let (mut fleet, _, token) = Self::new(member);
        let callers: Vec<u8> = (10..).take(count).collect();
        for n in &callers {
            fleet.start(*n, &format!("job-{n}"));
            fleet.join(*n, &token).unwrap();
        }
        fleet.world.run_for(secs(2));
        fleet.world.log.clear();
        (fleet, callers)
    }

    fn logged(&self, n: u8, pick: impl Fn(&Output) -> bool) -> usize {
        self.world.log.iter().filter(|(who, output)| *who == n && pick(output)).count()
    }

    /// Lists the steps that a member has sent.
    fn steps(&self, n: u8) -> Vec<Step> {
        let sent = self.world.log.iter().filter(|(who, _)| *who == n);
        let steps = sent.filter_map(|(_, output)| {
            let Output::Send { message: Message::Introduction(bytes), .. } = output else {
                return None;
            };
            let IntroductionMessage::To(_, step) = IntroductionMessage::decode(bytes).unwrap()
            else {
                return None;
            };
            Some(step)
        });
        steps.collect()
    }

    /// Returns a node's request as the relay would deliver it.
    fn request_of(&self, n: u8) -> Request {
        let node = &self.world.nodes[&n];
        Request {
            fleet: self.ledger.id(),
            digest: self.ledger.digest(),
            endpoint: node.settings.main,
            proof: Some(sign_proof(&key(n), node.settings.instance, node.settings.main)),
            known: homing_types::Seq(0),
            record: node.agent.state.instance.own.record().map(|it| it.bytes().to_vec()),
        }
    }

    /// Delivers a step of `from` to `to`, as if the node `via` had passed it on.
    fn pass_on(&mut self, from: u8, via: u8, to: u8, step: Step) {
        let link = self.world.agent(to).state.connections.best_link(id(via)).unwrap().id;
        let bytes = IntroductionMessage::From(id(from), step).encode();
        self.world.inject(to, link, Message::Introduction(bytes));
    }

    fn dials_from(&self, n: u8, door: Door) -> usize {
        self.logged(n, |output| {
            matches!(output, Output::Dial { target: DialTarget::Endpoint { from, .. }, .. } if *from == door)
        })
    }

    fn linked_doors(&self) -> Vec<Door> {
        self.world.view(WORKER, DB).unwrap().links.iter().map(|link| link.door).collect()
    }
}

fn is_candidates(output: &Output) -> bool {
    matches!(output, Output::Send { message: Message::Candidates(_), .. })
}

#[test]
fn a_first_stream_needs_a_lookup_an_introduction_and_one_dial() {
    let mut fleet = Fleet::before_first_call();
    let began = fleet.world.now;
    fleet.open_stream(WORKER);
    // In this world a round trip takes 10 ms, one by way of the relay 20 ms, and a dial 5 ms.
    assert!(fleet.world.now.since(began) < millis(40), "{:?}", fleet.world.now.since(began));
    fleet.world.run_for(secs(3));
    assert_eq!(fleet.linked_doors(), [Door::Main]);
    for n in [WORKER, DB] {
        assert_eq!(fleet.logged(n, is_candidates), 1, "once on each link");
    }
    assert_eq!([Door::Front, Door::Main].map(|door| fleet.dials_from(WORKER, door)), [0, 1]);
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
fn the_caller_alone_links_the_main_doors_for_its_first_call() {
    for (caller, host, name) in [(WORKER, DB, "postgres"), (DB, WORKER, "worker-1")] {
        let mut fleet = Fleet::before_first_call();
        fleet.connect(caller, name, "ping").unwrap();
        fleet.world.run_for(millis(500));
        assert_eq!(fleet.linked_doors(), [Door::Main]);
        // Losing the relay does not disconnect them.
        fleet.world.block(caller, 9);
        fleet.world.run_for(secs(4));
        assert_eq!(fleet.linked_doors(), [Door::Main]);
        assert_eq!(fleet.logged(host, |output| matches!(output, Output::Dial { .. })), 0);
        let is_loss = |output: &Output| match output {
            Output::Notify(Event::PeerDisconnected { peer, .. }) => *peer == id(host),
            _ => false,
        };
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

#[test]
fn a_relay_gets_no_welcome_for_a_stranger_a_removed_member_or_a_door_of_its_own() {
    let mut fleet = Fleet::before_first_call();
    fleet.start(5, "stranger");
    fleet.world.run_for(secs(2));
    let honest = fleet.request_of(WORKER);
    let other_door = Request { endpoint: instance(9, 1, 7), ..honest.clone() };
    let other_ledger = Request { digest: homing_types::fleet::NoticeId::of(b""), ..honest.clone() };
    let cases =
        [(5, fleet.request_of(5)), (5, honest), (WORKER, other_door), (WORKER, other_ledger)];
    for (from, request) in cases {
        fleet.pass_on(from, 9, DB, Step::Request(request));
    }
    fleet.publish(Body::Removal { members: [id(WORKER)].into() });
    fleet.pass_on(WORKER, 9, DB, Step::Request(fleet.request_of(WORKER)));
    assert_eq!(fleet.steps(DB), vec![Step::Declined; 5]);
    assert_eq!(fleet.logged(DB, |output| matches!(output, Output::Admit { .. })), 0);
}

#[test]
fn a_stranger_that_poses_as_a_relay_gets_no_welcome() {
    let mut fleet = Fleet::before_first_call();
    fleet.start(5, "stranger");
    fleet.world.run_for(secs(2));
    fleet.world.command(5, handshake(DB)).unwrap();
    fleet.world.run_for(secs(1));
    fleet.pass_on(WORKER, 5, DB, Step::Request(fleet.request_of(WORKER)));
    assert_eq!(fleet.steps(DB), [Step::Declined]);
    fleet.pass_on(WORKER, 5, DB, Step::Welcome(Vec::new().into()));
    assert_eq!(fleet.steps(DB), [Step::Declined], "nor does it learn who is linked");
}

#[test]
fn a_welcome_holds_only_for_its_host_and_its_caller() {
    let mut fleet = Fleet::before_first_call();
    fleet.open_stream(WORKER);
    let record = fleet.world.view(WORKER, DB).unwrap().record.unwrap();
    let caller = fleet.world.nodes[&WORKER].settings.main;
    let verify = |step| {
        let Step::Welcome(bytes) = step else { panic!("{step:?}") };
        Welcome::verify(&bytes, &record, caller)
    };
    let welcome = verify(fleet.steps(DB).remove(0)).unwrap();
    let other = instance(9, 1, 7);
    assert_eq!(verify(welcome.sign(&key(9))), None);
    assert_eq!(verify(Welcome { caller: other, ..welcome.clone() }.sign(&key(DB))), None);
    assert_eq!(verify(Welcome { instance: other, ..welcome }.sign(&key(DB))), None);
}

#[test]
fn a_caller_without_a_welcome_takes_the_front_door() {
    for is_declined in [true, false] {
        let mut fleet = Fleet::before_first_call();
        fleet.world.block(DB, 9);
        let ping = Command::Ping { peer: PeerRef::NodeId(id(DB)), timeout: secs(5) };
        let request = fleet.world.begin(WORKER, ping);
        fleet.world.run_for(millis(50));
        assert_eq!(fleet.dials_from(WORKER, Door::Front), 0);
        if is_declined {
            fleet.pass_on(DB, 9, WORKER, Step::Declined);
        }
        fleet.world.run_for(millis(if is_declined { 100 } else { 2_100 }));
        assert!(fleet.world.replies[&request].is_ok());
        assert_eq!(fleet.linked_doors(), [Door::Main]);
    }
}

#[test]
fn a_crowd_of_callers_is_welcomed_in_turns() {
    let (mut fleet, callers) = Fleet::with_callers(DIAL_WINDOW_MIN + 2);
    let requests: Vec<u64> = callers.iter().map(|n| fleet.world.begin(*n, ping(DB))).collect();
    fleet.world.run_for(millis(200));
    assert!(requests.iter().all(|request| fleet.world.replies[request].is_ok()));
    assert_eq!(fleet.steps(DB).iter().filter(|step| **step == Step::Queued).count(), 2);
    assert!(callers.iter().all(|n| fleet.dials_from(*n, Door::Front) == 0));
}

#[test]
fn callers_that_have_gone_or_given_up_keep_nobody_waiting() {
    let (mut fleet, callers) = Fleet::with_callers(2);
    let requests: Vec<Request> = callers.iter().map(|n| fleet.request_of(*n)).collect();
    fleet.world.kill(callers[0]);
    fleet.world.run_for(millis(50));
    for (n, request) in callers.into_iter().zip(requests) {
        fleet.pass_on(n, 9, DB, Step::Request(request));
        assert!(fleet.world.agent(DB).state.introductions.has_turn(id(n)));
        fleet.world.run_for(millis(50));
        assert!(!fleet.world.agent(DB).state.introductions.has_turn(id(n)));
    }
}

#[test]
fn a_queued_caller_neither_dials_nor_searches_however_long_the_queue() {
    let mut fleet = Fleet::before_first_call();
    fleet
        .world
        .command(WORKER, Command::Resolve { peer: name("postgres"), timeout: secs(1) })
        .unwrap();
    // From here on the test answers for the host.
    let now = fleet.world.now;
    let link = fleet.world.agent(DB).state.connections.best_link(id(9)).unwrap().id;
    let links = &mut fleet.world.nodes.get_mut(&DB).unwrap().agent.state.connections.links;
    let mut spent = crate::links::rate::Bucket::new(now, 1, 1);
    assert!(spent.take(now));
    links.link_mut(link).unwrap().budgets.insert("introduction", spent);
    fleet.world.log.clear();
    fleet.world.begin(WORKER, Command::Ping { peer: name("postgres"), timeout: secs(55) });
    for _ in 0..3 {
        fleet.world.run_for(millis(100));
        fleet.pass_on(DB, 9, WORKER, Step::Queued);
        fleet.world.run_for(secs(15));
    }
    assert_eq!(fleet.steps(WORKER).len(), 4, "a request and its renewals");
    let is_load = |output: &Output| {
        matches!(output, Output::Dial { .. } | Output::Send { message: Message::Ask(_), .. })
    };
    assert_eq!(fleet.logged(WORKER, is_load), 0);
}

#[test]
fn a_crowd_shares_one_budget_of_probes_and_still_misses_its_host() {
    let (mut fleet, callers) = Fleet::with_callers(110);
    for n in &callers {
        fleet.world.begin(*n, Command::Ping { peer: name("postgres"), timeout: secs(2) });
    }
    fleet.world.run_for(secs(4));
    fleet.world.log.clear();
    fleet.world.run_for(secs(5));
    let is_answer =
        |output: &Output| matches!(output, Output::Send { message: Message::Pong(_), .. });
    let per_second = fleet.logged(DB, is_answer) as u64 / 5;
    assert!(per_second.abs_diff(PROBES_PER_SECOND_MAX) < 8, "{per_second}");
    fleet.world.nodes.remove(&DB);
    fleet.world.run_for(secs(4));
    assert!(callers.iter().all(|n| fleet.world.links(*n, DB) == 0));
}

#[test]
fn a_crowded_link_is_replaced_without_a_break() {
    let mut fleet = Fleet::before_first_call();
    fleet.open_stream(WORKER);
    fleet.world.run_for(secs(3));
    fleet.world.block(WORKER, DB);
    for (n, peer) in [(WORKER, DB), (DB, WORKER)] {
        let link = fleet.world.view(n, peer).unwrap().links[0].link;
        fleet.world.input(n, Input::LinkCrowded { link });
    }
    fleet.world.run_for(secs(3));
    assert_eq!(fleet.linked_doors(), [Door::Main]);
    for (n, dials) in [(WORKER, 2), (DB, 0)] {
        assert_eq!(fleet.dials_from(n, Door::Main), dials);
        assert!(
            !fleet.world.events(n).iter().any(|it| matches!(it, Event::PeerDisconnected { .. }))
        );
    }
}

#[test]
fn a_caller_returns_to_a_crowded_host_in_turn_unless_the_relay_hangs() {
    for does_hang in [false, true] {
        let mut fleet = Fleet::before_first_call();
        fleet.world.command(WORKER, ping(DB)).unwrap();
        fleet.world.run_for(secs(4));
        let link = fleet.world.view(WORKER, DB).unwrap().links[0].link;
        fleet.world.inject(WORKER, link, Message::Pace(5_000));
        fleet.world.inject(WORKER, link, Message::Bye(ByeReason::Idle));
        fleet.world.run_for(secs(1));
        assert_eq!(fleet.world.links(WORKER, DB), 0);
        if does_hang {
            fleet.world.dark.insert(9);
        }
        fleet.world.log.clear();
        let ping = Command::Ping { peer: PeerRef::NodeId(id(DB)), timeout: secs(10) };
        let request = fleet.world.begin(WORKER, ping);
        assert_eq!(fleet.dials_from(WORKER, Door::Main), 0);
        fleet.world.run_for(millis(if does_hang { 10_000 } else { 200 }));
        assert!(fleet.world.replies[&request].is_ok());
    }
}
