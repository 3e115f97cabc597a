//! Messages to a member whose successor has only the key.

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
