//! Messages to a member whose successor has only the key, and messages that a new policy denies.

use std::assert_matches;

use super::*;
use crate::messages::limits::LIFETIME;

impl Fleet {
    /// Delivers a message to the database, and waits until the two are no longer contacts.
    fn with_unread_message() -> Self {
        let (mut fleet, ..) = Self::new(member);
        let (kind, body) = (MessageKind::Text, b"hi".to_vec());
        let draft = Draft { kind, body, source: None, lifetime: LIFETIME, tag: None };
        fleet.world.command(WORKER, Command::Send { peer: name("postgres"), draft }).unwrap();
        fleet.world.run_for(secs(700));
        assert_eq!((fleet.unread(), fleet.copies()), (1, 1));
        assert_eq!(fleet.world.links(WORKER, DB), 0, "a copy keeps no link open");
        fleet
    }

    /// Queues a message and then an event for the database, which has subscribed and stopped.
    fn with_queued_mail() -> Self {
        let (mut fleet, ..) = Self::new(member);
        let topic: homing_types::Topic = "news".parse().unwrap();
        let keep = MessageCommand::Keep(topic.clone(), true);
        fleet.world.command(DB, Command::Messages(keep)).unwrap();
        fleet.open_stream(WORKER);
        fleet.world.run_for(secs(2));
        fleet.world.kill(DB);
        let kind = MessageKind::Text;
        let draft =
            Draft { kind, body: b"hi".to_vec(), source: None, lifetime: LIFETIME, tag: None };
        fleet.world.command(WORKER, Command::Send { peer: name("postgres"), draft }).unwrap();
        let publish = MessageCommand::Publish { topic, body: b"1".to_vec() };
        fleet.world.command(WORKER, Command::Messages(publish)).unwrap();
        assert_eq!(fleet.world.agent(WORKER).outbox().count(), 2);
        fleet
    }

    /// Checks that the policy holds one message, which the database never had to refuse.
    #[track_caller]
    fn assert_one_is_withheld(&self) {
        let worker = self.world.agent(WORKER);
        let now = self.world.clock(WORKER);
        let held: Vec<_> = worker.outbox().map(|(it, _)| worker.obstacle(now, it)).collect();
        assert_matches!(held[..], [Some(Obstacle::PolicyDenied)]);
        let mut events = self.world.events(DB).into_iter();
        assert!(!events.any(|it| matches!(it, Event::Message(MessageEvent::Refused { .. }))));
    }

    fn reclaim(&mut self) {
        self.world.kill(DB);
        self.world.disks.remove(&DB);
        self.start(DB, "postgres");
    }

    fn unread(&self) -> usize {
        self.world.agent(DB).inbox().count()
    }

    fn copies(&self) -> usize {
        self.world.disks[&WORKER].messages.outgoing.len()
    }
}

#[test]
fn a_sender_notices_a_successor_and_delivers_again() {
    let mut fleet = Fleet::with_unread_message();
    fleet.reclaim();
    fleet.world.run_for(secs(15));
    assert_eq!(fleet.unread(), 1);
}

#[test]
fn a_sender_that_was_away_finds_the_successor_when_it_returns() {
    let mut fleet = Fleet::with_unread_message();
    fleet.world.kill(WORKER);
    fleet.reclaim();
    fleet.world.run_for(secs(15));
    fleet.start(WORKER, "worker-1");
    fleet.world.run_for(secs(15));
    assert_eq!(fleet.unread(), 1);
}

#[test]
fn a_member_calls_the_sender_of_a_message_that_was_taken() {
    let mut fleet = Fleet::with_unread_message();
    let all = fleet.world.agent(DB).inbox().map(|m| (m.from, m.parcel.id)).collect();
    fleet.world.command(DB, Command::Messages(MessageCommand::Consume(all))).unwrap();
    fleet.world.run_for(secs(5));
    assert_eq!(fleet.copies(), 0);
    fleet.world.run_for(secs(60));
    assert_eq!(fleet.world.links(WORKER, DB), 0);
}

#[test]
fn what_a_new_policy_denies_waits_unsent_and_holds_up_nothing_else() {
    for (denied, arriving) in [("message", MessageKind::Event), ("topic", MessageKind::Text)] {
        let mut fleet = Fleet::with_queued_mail();
        fleet.set_policy(&POLICY.replace(denied, "other"));
        fleet.start(DB, "postgres");
        fleet.world.run_for(secs(70));
        let kinds: Vec<_> = fleet.world.agent(DB).inbox().map(|it| it.parcel.kind).collect();
        assert_eq!(kinds, [arriving]);
        fleet.assert_one_is_withheld();

        fleet.set_policy(POLICY);
        fleet.world.run_for(secs(70));
        assert_eq!(fleet.unread(), 2, "{denied}");
    }
}

#[test]
fn a_copy_is_not_delivered_again_against_a_new_policy() {
    let mut fleet = Fleet::with_unread_message();
    fleet.set_policy(&POLICY.replace("message", "other"));
    fleet.reclaim();
    fleet.world.run_for(secs(15));
    assert_eq!(fleet.unread(), 0);
    fleet.assert_one_is_withheld();
}

#[test]
fn members_that_are_gone_do_not_keep_a_message_from_one_that_runs() {
    let (mut fleet, _, token) = Fleet::new(member);
    let send = |fleet: &mut Fleet, n| {
        let (kind, body) = (MessageKind::Text, b"hi".to_vec());
        let draft = Draft { kind, body, source: None, lifetime: LIFETIME, tag: None };
        fleet.world.command(WORKER, Command::Send { peer: PeerRef::NodeId(id(n)), draft }).unwrap();
    };
    let mut others: Vec<u8> = (10..).take(crate::fleets::limits::MAIL_LINKS_MAX + 1).collect();
    others.sort_by_key(|n| id(*n));
    let last = others.pop().unwrap();
    for n in others {
        fleet.add(n, &format!("gone-{n}"), &token);
        fleet.world.kill(n);
        send(&mut fleet, n);
    }
    fleet.add(last, "running", &token);
    send(&mut fleet, last);
    fleet.world.run_for(secs(25));
    assert_eq!(fleet.world.agent(last).inbox().count(), 1);
}

#[test]
fn subscribers_that_were_replaced_share_the_room_of_one() {
    let (mut fleet, token, _) = Fleet::new(member);
    let topic: homing_types::Topic = "news".parse().unwrap();
    for n in [10, 11, 12] {
        fleet.add(n, "reader", &token);
        let keep = MessageCommand::Keep(topic.clone(), true);
        fleet.world.command(n, Command::Messages(keep)).unwrap();
        fleet.connect(n, "worker-1.research", "ping").unwrap();
        fleet.world.run_for(secs(2));
        fleet.world.kill(n);
    }
    fleet.world.run_for(secs(60));
    let mut publish = || {
        let body = vec![b'x'; crate::messages::limits::BODY_BYTES_MAX];
        let publish = MessageCommand::Publish { topic: topic.clone(), body };
        match fleet.world.command(WORKER, Command::Messages(publish)) {
            Ok(Answer::Event(publication)) => publication.queued,
            other => panic!("{other:?}"),
        }
    };
    let reached: Vec<_> = (0..60).map(|_| publish()).collect();
    assert_eq!((reached[0], reached[59]), (3, 1));
}
