use std::assert_matches;
use std::time::Duration;

use homing_types::statement::SignedStatement;
use homing_types::{
    AgentRecord, IdentityKey, InstanceId, MessageId, NodeId, Now, Record, Seq, Statement,
    StatementKind,
};

use super::*;
use crate::io::{LinkId, MessageSummary, MessageWrite};
use crate::message::{ByeReason, Hello, MESH_VERSION, TrustSync};

const NOW: Now = Now { mono: Mono(0), wall: Wall(1_795_230_000_000) };

fn key(seed: u8) -> IdentityKey {
    IdentityKey::from_seed([seed; 32])
}

fn record(seed: u8, sequence: u64) -> Record {
    let key = key(seed);
    let record = AgentRecord::new(key.public(), InstanceId([9; 32]), Seq(sequence), NOW.wall);
    record.sign(&key).unwrap()
}

fn statement(from: u8, to: NodeId, sequence: u64) -> SignedStatement {
    let from = key(from);
    Statement {
        kind: StatementKind::Grant,
        from: from.public(),
        to,
        sequence: Seq(sequence),
        issued: NOW.wall,
        expires: None,
        services: None,
        reason: None,
        name: None,
    }
    .sign(&from)
    .unwrap()
}

#[derive(Debug)]
struct PatientReader;

impl Reader for PatientReader {
    fn wake(self: Box<Self>) {}

    fn has_left(&self) -> bool {
        false
    }
}

fn send(link: u64, message: Message) -> Output {
    Output::Send { link: LinkId(link), message }
}

fn trust(statement: &SignedStatement) -> Output {
    send(1, Message::Trust(TrustSync { mine: Some(statement.bytes().to_vec()), yours: None }))
}

fn kinds(released: Vec<Held>) -> Vec<&'static str> {
    let kind = |held| match held {
        Held::Output(output) => match *output {
            Output::Send { message, .. } => message.kind(),
            _ => "other",
        },
        Held::Reader(_) => "reader",
    };
    released.into_iter().map(kind).collect()
}

/// Tries a commit on a full disk, and returns its batch.
fn fail(queue: &mut WriteQueue) -> Batch {
    let Commit { batch, facts } = queue.begin(NOW.mono);
    queue.on_failed(NOW.mono, StorageFault::Full, facts);
    batch
}

#[test]
fn an_outage_holds_back_only_messages_that_depend_on_unsaved_writes() {
    let saved = statement(1, key(2).node_id(), 1);
    let unsaved = statement(1, key(3).node_id(), 1);
    let mut queue = WriteQueue::default();
    queue.add(NOW.mono, vec![Write::Statement(unsaved.clone())]);
    fail(&mut queue);
    assert!(queue.filter(send(1, Message::Pong(1)), None).is_some());
    assert!(queue.filter(trust(&saved), None).is_some());
    for _ in 0..2 {
        assert!(queue.filter(trust(&unsaved), None).is_none());
    }
    queue.begin(NOW.mono);
    assert_eq!(kinds(queue.on_saved()), ["trust"]);
}

#[test]
fn an_outage_holds_back_a_trust_floor_until_the_reissued_grants_are_saved() {
    let [raised, later] = [3, 4].map(|sequence| {
        let mut raised = AgentRecord::clone(&record(1, sequence));
        raised.trust_floor = Some(NOW.wall.after(Duration::from_millis(7)));
        raised.sign(&key(1)).unwrap()
    });
    let shown = |record: &Record| send(1, Message::Records(vec![record.bytes().to_vec().into()]));
    for earlier in [vec![], vec![record(1, 1), record(1, 2)]] {
        let mut queue = WriteQueue::default();
        for own in earlier {
            queue.add(NOW.mono, vec![Write::OwnRecord(own.clone())]);
            fail(&mut queue);
            assert!(queue.filter(shown(&own), None).is_some());
        }
        let reissued = statement(1, key(2).node_id(), 2);
        queue.add(NOW.mono, vec![Write::Statement(reissued), Write::OwnRecord(raised.clone())]);
        queue.add(NOW.mono, vec![Write::OwnRecord(later.clone())]);
        fail(&mut queue);
        assert!(queue.filter(shown(&raised), None).is_none());
        assert!(queue.filter(shown(&later), None).is_none());
        assert!(queue.filter(shown(&record(2, 1)), None).is_some());
        queue.begin(NOW.mono);
        assert_eq!(kinds(queue.on_saved()), ["records", "records"]);
    }
}

#[test]
fn a_link_that_opens_in_an_outage_gets_a_trust_floor_only_once_it_is_saved() {
    let earlier = record(1, 1);
    let raised = |sequence, issued| {
        let mut raised = AgentRecord::new(key(1).public(), earlier.instance, Seq(sequence), issued);
        raised.trust_floor = Some(NOW.wall.after(Duration::from_millis(sequence)));
        raised.sign(&key(1)).unwrap()
    };
    let hello = |record: &Record| {
        let hello = Hello {
            version: MESH_VERSION,
            record: record.bytes().to_vec(),
            proof: None,
            public: None,
            software: None,
            dht: None,
            brief: None,
            leaf: None,
            pace: None,
            seen: None,
        };
        send(1, Message::Hello(hello))
    };
    let shows = |output: &Output, record: &Record| match output {
        Output::Send { message: Message::Hello(hello), .. } => hello.record == record.bytes(),
        _ => false,
    };
    let mut queue = WriteQueue::default();
    queue.add(NOW.mono, vec![Write::OwnRecord(earlier.clone())]);
    let [first, second] = [2, 3].map(|sequence| raised(sequence, NOW.wall));
    queue.add(NOW.mono, vec![Write::OwnRecord(first.clone())]);
    assert!(queue.filter(hello(&first), None).is_none());
    queue.begin(NOW.mono);
    let released = queue.on_failed(NOW.mono, StorageFault::Full, Vec::new());
    assert_matches!(&released[..], [Held::Output(it)] if shows(it, &earlier));
    queue.add(NOW.mono, vec![Write::OwnRecord(second.clone())]);
    assert!(shows(&queue.filter(hello(&second), None).unwrap(), &earlier));

    // Calls must go on even if the outage outlasts the earlier record.
    let renewed = raised(4, earlier.expires);
    queue.add(NOW.mono, vec![Write::OwnRecord(renewed.clone())]);
    assert!(shows(&queue.filter(hello(&renewed), None).unwrap(), &renewed));
    queue.begin(NOW.mono);
    assert_eq!(kinds(queue.on_saved()), ["records", "records"]);
}

#[test]
fn an_outage_bounds_its_backlog_without_dropping_or_reordering_promises() {
    let mut queue = WriteQueue::default();
    let peer = key(2).node_id();
    let latest = [Write::ForgetRecord(peer), Write::Record(record(2, 2))];
    queue.add(NOW.mono, vec![Write::Record(record(2, 1))]);
    queue.add(NOW.mono, latest.to_vec());
    assert_eq!(fail(&mut queue), latest);
    for n in 0..2 * WRITES_MAX as u64 {
        let mut id = [0; 32];
        id[..8].copy_from_slice(&n.to_be_bytes());
        queue.add(NOW.mono, vec![Write::ForgetGossip(NodeId(id))]);
    }
    let promise = Write::Statement(statement(1, peer, 1));
    queue.add(NOW.mono, vec![promise.clone()]);
    assert_eq!(fail(&mut queue)[WRITES_MAX..], [promise]);
}

#[test]
fn what_is_written_during_a_commit_waits_for_the_next_and_keeps_its_link_in_order() {
    let mut queue = WriteQueue::default();
    let peer = key(2).node_id();
    queue.add(NOW.mono, vec![Write::Record(record(2, 1))]);
    queue.begin(NOW.mono);
    assert!(queue.filter(send(1, Message::Records(Vec::new())), None).is_some());

    let revocation = statement(1, peer, 1);
    queue.add(NOW.mono, vec![Write::Statement(revocation.clone())]);
    queue.add(NOW.mono, vec![Write::Record(record(2, 2))]);
    let bye = Message::Bye(ByeReason::Idle);
    for held in [trust(&revocation), send(1, Message::Echo(1)), send(1, bye)] {
        assert!(queue.filter(held, None).is_none());
    }
    for free in [Output::Sever { peer }, send(1, Message::Pong(1)), send(2, Message::Echo(1))] {
        assert!(queue.filter(free, None).is_some());
    }
    queue.notify(&Subject::Statements, Box::new(PatientReader));
    assert!(queue.on_saved().is_empty());
    assert_eq!(queue.begin(NOW.mono).batch.len(), 2);
    assert_eq!(kinds(queue.on_saved()), ["trust", "echo", "bye", "reader"]);
    assert_eq!(queue.deadline(), None);
}

#[test]
fn a_stalled_commit_releases_the_own_record_and_calls_but_no_promise() {
    let mut queue = WriteQueue::default();
    let grant = statement(1, key(2).node_id(), 1);
    queue.add(NOW.mono, vec![Write::OwnRecord(record(1, 2)), Write::Statement(grant.clone())]);
    queue.begin(NOW.mono);
    for held in [send(1, Message::Records(Vec::new())), trust(&grant), send(1, Message::Echo(1))] {
        assert!(queue.filter(held, None).is_none());
    }
    assert_eq!(kinds(queue.on_stalled()), ["records", "echo"]);
    assert_eq!(kinds(queue.on_saved()), ["trust"]);
}

#[test]
fn tidying_the_outbox_shares_the_next_commit_unless_somebody_waits_for_it() {
    let tidy = |number| vec![Write::Message(MessageWrite::ForgetOutgoing(number))];
    let summary = MessageSummary { created: NOW.wall, bytes: 1, is_event: false };
    let delivered =
        MessageEvent::Delivered { to: key(2).node_id(), id: MessageId([1; 16]), summary };
    let mut queue = WriteQueue::default();
    queue.add(NOW.mono, tidy(1));
    assert!(queue.filter(Output::Notify(Event::Message(delivered)), None).is_none());
    queue.add(NOW.mono.after(LINGER / 2), tidy(2));
    assert_eq!(queue.deadline(), Some(NOW.mono.after(LINGER)));

    queue.add(NOW.mono, vec![Write::Record(record(2, 1))]);
    assert_eq!(queue.deadline(), Some(Mono::default()));
    assert_eq!(queue.begin(NOW.mono).batch.len(), 3);
    assert_eq!(kinds(queue.on_saved()), ["other"]);
    assert_eq!(queue.deadline(), None);

    queue.add(NOW.mono, tidy(3));
    queue.notify(&Subject::Messages, Box::new(PatientReader));
    assert_eq!(queue.deadline(), Some(Mono::default()));
}
