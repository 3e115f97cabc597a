//! Tests with two state machines joined by a simulated link.

mod losses;
mod replicas;
mod subscribers;

use std::assert_matches;
use std::collections::VecDeque;
use std::time::Duration;

use homing_types::cbor;
use homing_types::{InstanceId, Mono, NodeId, Now, Topic, Wall};

use super::limits::*;
use super::*;
use crate::io::FileOffer;

const WALL: u64 = 1_795_230_000_000;
const ALL: Rights = Rights { trusted: true, message: true, topic: true };

fn id(n: u8) -> NodeId {
    NodeId([n; 32])
}

fn at(seconds: u64) -> Now {
    Now { mono: Mono(seconds * 1_000_000), wall: Wall(WALL + seconds * 1_000) }
}

fn draft(text: &str) -> Draft {
    let body = text.as_bytes().to_vec();
    Draft { kind: MessageKind::Text, body, source: None, lifetime: LIFETIME, tag: None }
}

fn file(size: u64) -> Draft {
    let offer = FileOffer { name: "x".into(), size, sha256: [7; 32] };
    Draft { kind: MessageKind::File, body: cbor::encode(&offer), ..draft("") }
}

fn topic(text: &str) -> Topic {
    text.parse().unwrap()
}

/// Two connected agents and the events they report.
struct Pair {
    now: Now,
    ends: [Messages; 2],
    disks: [StoredMessages; 2],
    /// How often each side has restarted.
    runs: [u8; 2],
    wire: VecDeque<(usize, Mail)>,
    events: [Vec<MessageEvent>; 2],
    rights: Rights,
    cut: bool,
}

impl Pair {
    fn new() -> Self {
        let end = |n: u8| Messages::new(id(n), [n; 32], StoredMessages::default(), at(0));
        let mut pair = Self {
            now: at(0),
            ends: [end(0), end(1)],
            disks: Default::default(),
            runs: [0; 2],
            wire: VecDeque::new(),
            events: [Vec::new(), Vec::new()],
            rights: ALL,
            cut: false,
        };
        pair.link();
        pair
    }

    fn link(&mut self) {
        self.connect();
        self.settle();
    }

    fn connect(&mut self) {
        for side in [0, 1] {
            let peer = id(1 - side as u8);
            let instance = InstanceId([self.runs[1 - side]; 32]);
            self.ends[side].handle(self.now, MessagesInput::PeerUp { peer, instance });
        }
    }

    fn send(&mut self, draft: Draft) -> Result<MessageId, SendError> {
        let sent = self.ends[0].send(self.now, id(1), draft);
        self.settle();
        sent
    }

    /// Kills one side and starts it from its disk. What was on the wire is lost.
    fn restart(&mut self, side: usize) {
        let (me, stored) = (id(side as u8), self.disks[side].clone());
        self.runs[side] += 1;
        let mut seed = [side as u8; 32];
        seed[0] = self.runs[side] + 1;
        self.ends[side] = Messages::new(me, seed, stored, self.now);
        self.ends[1 - side].handle(self.now, MessagesInput::PeerDown { peer: me });
        self.perform(1 - side);
        self.wire.clear();
    }

    fn perform(&mut self, side: usize) {
        while let Some(output) = self.ends[side].poll_output() {
            match output {
                MessagesOutput::Persist(write) => self.disks[side].apply(write),
                MessagesOutput::Send { mail, .. } => self.wire.push_back((side, mail)),
                MessagesOutput::Notify(event) => self.events[side].push(event),
                MessagesOutput::Call(_) => {}
            }
        }
    }

    /// Delivers the next message on the wire, and returns whether there was one.
    fn step(&mut self) -> bool {
        self.perform(0);
        self.perform(1);
        let Some((side, mail)) = self.wire.pop_front() else { return false };
        if !self.cut {
            let mail = wire::decode(&wire::encode(&mail)).expect("own mail decodes");
            let input = MessagesInput::Mail { from: id(side as u8), mail, rights: self.rights };
            self.ends[1 - side].handle(self.now, input);
        }
        true
    }

    /// Delivers messages until both sides are idle.
    fn settle(&mut self) {
        while self.step() {}
    }

    fn wait(&mut self, seconds: u64) {
        let end = self.now.mono.after(Duration::from_secs(seconds));
        loop {
            let next = self.ends.iter().filter_map(Messages::next_wakeup).min();
            let next = next.unwrap_or(end).max(self.now.mono.after(Duration::from_millis(1)));
            if next > end {
                break;
            }
            let passed = next.since(self.now.mono);
            self.now = Now { mono: next, wall: self.now.wall.after(passed) };
            for end in &mut self.ends {
                end.handle(self.now, MessagesInput::Wakeup);
            }
            self.settle();
        }
        let passed = end.since(self.now.mono);
        self.now = Now { mono: end, wall: self.now.wall.after(passed) };
    }

    fn inbox(&self) -> Vec<String> {
        let text = |m: &Incoming| String::from_utf8(m.parcel.body.clone()).unwrap_or_default();
        self.ends[1].inbox().map(text).collect()
    }

    fn read_all(&mut self) -> usize {
        let all: Vec<_> = self.ends[1].inbox().map(|m| (m.from, m.parcel.id)).collect();
        let consumed = self.ends[1].consume(self.now, &all);
        self.settle();
        consumed
    }
}

#[test]
fn a_message_is_durable_before_it_leaves_and_before_its_receipt() {
    let mut pair = Pair::new();
    pair.ends[0].send(pair.now, id(1), draft("hi")).unwrap();
    let first = pair.ends[0].poll_output();
    assert_matches!(first, Some(MessagesOutput::Persist(MessageWrite::Outgoing(_))));
    let Some(MessagesOutput::Send { mail, .. }) = pair.ends[0].poll_output() else { panic!() };
    pair.ends[1].handle(pair.now, MessagesInput::Mail { from: id(0), mail, rights: ALL });
    let order: Vec<_> = std::iter::from_fn(|| pair.ends[1].poll_output()).collect();
    let is_row =
        |o: &MessagesOutput| matches!(o, MessagesOutput::Persist(MessageWrite::Incoming(_)));
    let is_receipt = |o: &MessagesOutput| matches!(o, MessagesOutput::Send { .. });
    assert!(order.iter().position(is_row).unwrap() < order.iter().position(is_receipt).unwrap());
}

#[test]
fn messages_sent_during_an_outage_arrive_once_and_in_order() {
    let mut pair = Pair::new();
    pair.cut = true;
    let texts: Vec<String> = (0..100).map(|n| format!("message {n}")).collect();
    for text in &texts {
        pair.send(draft(text)).unwrap();
    }
    pair.wait(20);
    assert!(pair.inbox().is_empty());
    pair.cut = false;
    pair.wait(120);
    assert_eq!(pair.inbox(), texts);
    assert_eq!(pair.ends[0].view().outbox, 0);
}

#[test]
fn a_retransmission_after_a_lost_receipt_is_deduplicated() {
    let mut pair = Pair::new();
    pair.ends[0].send(pair.now, id(1), draft("once")).unwrap();
    let mail = std::iter::from_fn(|| pair.ends[0].poll_output()).find_map(|o| match o {
        MessagesOutput::Send { mail, .. } => Some(mail),
        _ => None,
    });
    let mail = mail.unwrap();
    for _ in 0..3 {
        let input = MessagesInput::Mail { from: id(0), mail: mail.clone(), rights: ALL };
        pair.ends[1].handle(pair.now, input);
    }
    pair.settle();
    assert_eq!(pair.inbox(), ["once"]);
    assert_eq!(pair.ends[1].view().duplicates, 2);
    // A late replay of a read message is still detected.
    assert_eq!(pair.read_all(), 1);
    pair.ends[1].handle(pair.now, MessagesInput::Mail { from: id(0), mail, rights: ALL });
    assert!(pair.inbox().is_empty());
}

#[test]
fn a_full_inbox_is_refused_and_the_sender_keeps_what_is_left() {
    let mut pair = Pair::new();
    let texts: Vec<String> = (0..INBOX_PEER_MAX + 40).map(|n| n.to_string()).collect();
    for text in &texts {
        pair.send(draft(text)).unwrap();
    }
    assert_eq!(pair.inbox().len(), INBOX_PEER_MAX);
    let (_, state) = pair.ends[0].outbox().next().unwrap();
    assert_eq!(state, OutgoingState::Refused(Verdict::Full));
    assert_eq!(pair.read_all(), INBOX_PEER_MAX);
    pair.wait(120);
    assert_eq!(pair.inbox(), texts[INBOX_PEER_MAX..]);
}

#[test]
fn the_outbox_is_bounded_per_peer_in_messages_and_bytes() {
    let mut pair = Pair::new();
    pair.cut = true;
    let sent = (0..).take_while(|n| pair.send(draft(&n.to_string())).is_ok()).count();
    assert_eq!(sent, OUTBOX_PEER_MAX);
    let mut pair = Pair::new();
    pair.cut = true;
    let big = "x".repeat(BODY_BYTES_MAX);
    let sent = (0..).take_while(|_| pair.send(draft(&big)).is_ok()).count();
    assert_eq!(sent, OUTBOX_PEER_BYTES_MAX / (BODY_BYTES_MAX + OVERHEAD_BYTES));
    assert_eq!(pair.send(draft(&"x".repeat(BODY_BYTES_MAX + 1))), Err(SendError::Long(32_769)));
}

#[test]
fn an_expired_message_is_dropped_and_reported() {
    let mut pair = Pair::new();
    pair.cut = true;
    let sent = pair.send(Draft { lifetime: Duration::from_secs(5), ..draft("soon") }).unwrap();
    pair.wait(4);
    assert!(pair.ends[0].outgoing(sent).is_some());
    pair.wait(2);
    assert!(pair.ends[0].outgoing(sent).is_none());
    let [MessageEvent::Failed { to, id: failed, why, .. }] = pair.events[0][..] else { panic!() };
    assert_eq!((to, failed, why), (id(1), sent, "expired"));

    // Its sender sees it until it is cancelled.
    assert_eq!(pair.ends[0].failed().count(), 1);
    assert!(pair.ends[0].cancel(sent));
    assert_eq!(pair.ends[0].failed().count(), 0);
}

#[test]
fn an_unauthorised_message_stays_with_its_sender() {
    let mut pair = Pair::new();
    pair.rights = Rights { message: false, ..ALL };
    pair.send(draft("x")).unwrap();
    assert!(pair.inbox().is_empty());
    let (_, state) = pair.ends[0].outbox().next().unwrap();
    assert_eq!(state, OutgoingState::Refused(Verdict::ScopeDenied));
    pair.rights = ALL;
    pair.wait(120);
    assert_eq!(pair.inbox(), ["x"]);
}

#[test]
fn a_file_is_shown_when_it_was_fetched_and_does_not_hold_up_the_rest() {
    let mut pair = Pair::new();
    let sent = pair.send(file(10)).unwrap();
    pair.send(draft("after")).unwrap();
    assert_matches!(pair.events[1][0], MessageEvent::Offered { id, .. } if id == sent);
    let shown: Vec<_> = pair.ends[1].inbox().filter(|m| m.is_complete()).collect();
    assert_eq!(shown.len(), 1);
    assert_eq!(pair.ends[0].outgoing(sent).unwrap().1, OutgoingState::Fetching);
    // A file cannot be consumed before it is downloaded.
    assert_eq!(pair.read_all(), 1);
    // After a reconnect, the repeated offer gets the same verdict.
    pair.link();
    assert!(pair.ends[1].fetched(id(0), sent, Ok("there".into())));
    assert!(!pair.ends[1].fetched(id(0), sent, Ok("there".into())));
    pair.settle();
    let is_sent = |event| matches!(event, &MessageEvent::Delivered { id, .. } if id == sent);
    assert!(pair.events[0].iter().any(is_sent));
    assert_eq!(pair.read_all(), 1);
    assert_eq!(pair.ends[0].view().outbox, 0);
}

#[test]
fn a_lost_file_receipt_is_recovered() {
    let mut pair = Pair::new();
    let sent = pair.send(file(10)).unwrap();
    pair.cut = true;
    assert!(pair.ends[1].fetched(id(0), sent, Err(Verdict::Changed)));
    pair.settle();
    pair.cut = false;
    pair.wait(REOFFER_INTERVAL.as_secs() + 1);
    let [MessageEvent::Failed { to, id: failed, why, .. }] = pair.events[0][..] else { panic!() };
    assert_eq!((to, failed, why), (id(1), sent, "file_changed"));
}

#[test]
fn events_reach_live_and_persistent_subscribers() {
    let mut pair = Pair::new();
    let publish = |pair: &mut Pair, text: &str| {
        let told =
            pair.ends[0].publish(pair.now, &topic("t"), text.as_bytes(), |_| Standing::Present);
        pair.settle();
        told.unwrap().queued
    };
    assert_eq!(publish(&mut pair, "nobody"), 0);
    assert_eq!(pair.ends[1].listen(vec![topic("t")]), Ok(true));
    pair.settle();
    assert_eq!(publish(&mut pair, "live"), 1);
    assert_matches!(&pair.events[1][..], [MessageEvent::Arrived(m)] if m.parcel.body == b"live");
    assert!(pair.inbox().is_empty(), "nobody keeps it");
    assert_eq!(pair.ends[1].listen(vec![]), Ok(true));
    pair.settle();
    assert_eq!(publish(&mut pair, "over"), 0);

    assert_eq!(pair.ends[1].keep(topic("t"), true), Ok(true));
    pair.settle();
    pair.ends[0].handle(pair.now, MessagesInput::PeerDown { peer: id(1) });
    assert_eq!(publish(&mut pair, "away"), 1);
    pair.link();
    assert_eq!(pair.inbox(), ["away"]);
    assert_eq!(pair.ends[1].keep(topic("t"), false), Ok(true));
    pair.settle();
    assert!(pair.ends[0].subscribers().is_empty());
}

#[test]
fn a_flood_of_topics_and_of_events_is_bounded() {
    let mut pair = Pair::new();
    let many = |n: usize| (0..n).map(|n| topic(&format!("t{n}"))).collect::<Vec<_>>();
    assert!(pair.ends[1].listen(many(TOPICS_MAX + 1)).is_err());
    assert_eq!(pair.ends[1].listen(many(TOPICS_MAX)), Ok(true));
    pair.settle();
    pair.cut = true;
    let told: usize = (0..OUTBOX_PEER_MAX + 10)
        .map(|_| {
            pair.ends[0]
                .publish(pair.now, &topic("t0"), b"x", |_| Standing::Present)
                .unwrap()
                .queued
        })
        .sum();
    assert_eq!(told, OUTBOX_PEER_MAX);
    pair.settle();
    pair.wait(2 * (limits::LIVE_EVENT_LIFETIME.as_secs() + 61));
    assert_eq!(pair.ends[0].view().outbox, 0, "nobody hears of them any more");
}

#[test]
fn an_unwanted_event_corrects_the_subscription_list() {
    let mut pair = Pair::new();
    let parcel = Envelope {
        id: MessageId([1; 16]),
        created: pair.now.wall,
        kind: MessageKind::Event,
        topic: Some(topic("t")),
        body: b"x".to_vec(),
    };
    let mail = Mail::Deliver(vec![parcel]);
    pair.ends[1].handle(pair.now, MessagesInput::Mail { from: id(0), mail, rights: ALL });
    let said: Vec<_> = std::iter::from_fn(|| pair.ends[1].poll_output()).collect();
    assert!(said.iter().any(
        |o| matches!(o, MessagesOutput::Send { mail: Mail::Topics(list, _), .. } if list.is_empty())
    ));
    assert!(pair.inbox().is_empty());
}

#[test]
fn answers_are_remembered_within_their_bound() {
    let mut pair = Pair::new();
    let count = SEEN_PEER_MAX + SEEN_EVICTED_AT_ONCE + 10;
    let mut sent = Vec::new();
    for n in 0..count {
        sent.push(pair.send(draft(&n.to_string())).unwrap());
        pair.read_all();
    }
    let remembered: Vec<_> = pair.disks[1].seen.iter().map(|seen| seen.id).collect();
    assert_eq!(remembered, sent[SEEN_EVICTED_AT_ONCE..]);
    assert_eq!(pair.ends[0].view().delivered, count as u64);
}

#[test]
fn the_receipts_for_events_that_are_not_kept_cost_no_write() {
    let mut receipts = inbox::ReceiptCache::default();
    for n in 0..2 * SEEN_PEER_MAX as u128 {
        assert_eq!(receipts.put(id(0), MessageId(n.to_be_bytes()), Verdict::Accepted, false), []);
    }
    assert_eq!(receipts.verdict(id(0), MessageId([0; 16])), None);
}

#[test]
fn an_unwritable_store_refuses_messages_and_receives_them_as_soon_as_it_recovers() {
    let mut pair = Pair::new();
    pair.ends[1].set_writable(false);
    let sent = pair.send(draft("later")).unwrap();
    pair.wait(600);
    assert_eq!(pair.ends[0].outgoing(sent).unwrap().1, OutgoingState::Refused(Verdict::Full));
    assert_eq!(pair.ends[1].inbox().count(), 0);
    pair.ends[1].set_writable(true);
    pair.settle();
    assert_eq!((pair.ends[0].outbox().count(), pair.ends[1].inbox().count()), (0, 1));
}

#[test]
fn a_file_waiting_for_space_is_reported_and_does_not_block_other_messages() {
    let mut pair = Pair::new();
    let sent = pair.send(file(9)).unwrap();
    for (verdict, state) in
        [(Verdict::Full, OutgoingState::NoSpace), (Verdict::Accepted, OutgoingState::Fetching)]
    {
        assert!(pair.ends[1].fetched(id(0), sent, Err(verdict)));
        pair.settle();
        pair.send(draft("text")).unwrap();
        let outbox: Vec<_> = pair.ends[0].outbox().map(|(m, state)| (m.parcel.id, state)).collect();
        assert_eq!(outbox, [(sent, state)]);
    }
}
