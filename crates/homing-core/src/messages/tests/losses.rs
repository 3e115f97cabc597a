//! Tests of the copies that outlast a recipient's disk.

use std::assert_matches;

use super::*;

impl Pair {
    pub(super) fn lose_disk(&mut self, side: usize) {
        self.disks[side] = StoredMessages::default();
        self.restart(side);
    }

    fn copies(&self) -> usize {
        let is_copy = |m: &&Outgoing| matches!(m.placement, Placement::Delivered(_));
        self.disks[0].outgoing.iter().filter(is_copy).count()
    }

    fn ids(&self) -> Vec<MessageId> {
        self.ends[1].inbox().filter(|m| m.is_complete()).map(|m| m.parcel.id).collect()
    }

    fn fetch_all(&mut self) {
        let offers = self.ends[1].inbox().filter(|m| !m.is_complete()).map(|m| m.parcel.id);
        for offer in offers.collect::<Vec<_>>() {
            assert!(self.ends[1].fetched(id(0), offer, Ok("there".into())));
        }
    }

    /// Takes the oldest messages without delivering the report.
    fn take(&mut self, count: usize) -> Vec<Envelope> {
        let unread = self.ends[1].inbox().filter(|m| m.is_complete()).take(count);
        let taken: Vec<Envelope> = unread.map(|m| m.parcel.clone()).collect();
        let list: Vec<_> = taken.iter().map(|parcel| (id(0), parcel.id)).collect();
        self.ends[1].consume(self.now, &list);
        self.perform(1);
        taken
    }
}

#[test]
fn unread_messages_reach_a_new_inbox_first_and_keep_their_ids() {
    let mut pair = Pair::new();
    pair.send(draft("read")).unwrap();
    pair.read_all();
    let mut sent = vec![pair.send(draft("one")).unwrap(), pair.send(file(9)).unwrap()];
    pair.fetch_all();
    pair.settle();
    assert_eq!((pair.ends[0].view().outbox, pair.copies()), (0, 2));
    pair.restart(0);
    pair.lose_disk(1);
    sent.push(pair.send(draft("two")).unwrap());
    pair.link();
    pair.fetch_all();
    assert_eq!(pair.ids(), sent);
    pair.read_all();
    pair.wait(1);
    assert_eq!((pair.disks[0].outgoing.len(), pair.ends[0].next_wakeup()), (0, None));
}

#[test]
fn a_restart_repeats_nothing_even_if_the_report_and_the_receipts_were_lost() {
    let mut pair = Pair::new();
    pair.send(draft("taken")).unwrap();
    pair.send(draft("unread")).unwrap();
    pair.take(1);
    pair.disks[1].seen.clear();
    pair.restart(1);
    pair.link();
    assert_eq!((pair.inbox(), pair.copies()), (vec!["unread".to_owned()], 1));
    assert_eq!(pair.ends[1].view().duplicates, 0);
}

#[test]
fn a_copy_needs_no_timer_but_its_expiry_and_ends_without_a_failure() {
    let mut pair = Pair::new();
    let sent = pair.send(draft("unread")).unwrap();
    assert_eq!(pair.ends[0].next_wakeup(), Some(at(LIFETIME.as_secs()).mono));
    assert!(!pair.ends[0].cancel(sent));
    pair.wait(LIFETIME.as_secs());
    assert_eq!(pair.copies(), 0);
    assert_matches!(pair.events[0][..], [MessageEvent::Delivered { id, .. }] if id == sent);
}

#[test]
fn copies_are_bounded_and_take_no_room_from_new_messages() {
    let (mut pair, big) = (Pair::new(), "x".repeat(BODY_BYTES_MAX));
    let fitting = COPIES_PEER_BYTES_MAX / (BODY_BYTES_MAX + OVERHEAD_BYTES);
    let mut sent = Vec::new();
    // Time stands still, so only the first report is sent.
    for _ in 0..fitting + 5 {
        sent.push(pair.send(draft(&big)).unwrap());
        pair.read_all();
    }
    let kept: Vec<_> = pair.disks[0].outgoing.iter().map(|copy| copy.parcel.id).collect();
    assert_eq!(kept, sent[5..]);
    pair.cut = true;
    let queued = (0..=OUTBOX_PEER_MAX).take_while(|_| pair.send(draft(&big)).is_ok()).count();
    assert_eq!(queued, OUTBOX_PEER_BYTES_MAX / (BODY_BYTES_MAX + OVERHEAD_BYTES));
}

#[test]
fn a_recipient_that_names_no_inbox_gets_no_copies_and_few_questions() {
    let mut pair = Pair::new();
    pair.cut = true;
    let sent = pair.send(draft("old")).unwrap();
    let mail = Mail::Receipts(vec![Receipt::new(sent, Verdict::Accepted)]);
    pair.ends[0].handle(pair.now, MessagesInput::Mail { from: id(1), mail, rights: ALL });
    pair.settle();
    assert!(pair.disks[0].outgoing.is_empty());

    // The recipient stops answering.
    pair.cut = false;
    pair.send(draft("new")).unwrap();
    pair.restart(1);
    pair.connect();
    pair.ends[0].send(pair.now, id(1), draft("next")).unwrap();
    let (mut questions, mut delivered_at) = (0, None);
    for second in 0..600 {
        pair.ends[0].handle(at(second), MessagesInput::Wakeup);
        pair.perform(0);
        for (_, mail) in pair.wire.drain(..) {
            questions += u32::from(matches!(mail, Mail::Check(..)));
            delivered_at = delivered_at.or(matches!(mail, Mail::Deliver(_)).then_some(second));
        }
    }
    assert_eq!((questions, delivered_at), (CHECKS_MAX, Some(CHECK_WAIT.as_secs())));
}

#[test]
fn a_sender_that_never_asks_gets_no_reports() {
    let mut pair = Pair::new();
    pair.ends[0].send(pair.now, id(1), draft("old")).unwrap();
    // It deletes the message on its receipt, and never asks.
    pair.step();
    assert_eq!(pair.take(1).len(), 1);
    assert_matches!(pair.wire.make_contiguous(), [(1, Mail::Receipts(_))]);
}

/// Sends and reads while both sides crash, and checks what programs were given.
fn run_with_crashes(seed: u8, loses_disks: bool) {
    let (mut pair, mut rng) = (Pair::new(), ChaCha8Rng::from_seed([seed; 32]));
    let (mut sent, mut owed) = (Vec::new(), BTreeSet::new());
    // What was taken from each of the recipient's disks.
    let mut taken: Vec<Vec<Envelope>> = vec![Vec::new()];
    let relink = |pair: &mut Pair| {
        pair.cut = true;
        pair.settle();
        pair.cut = false;
        pair.connect();
    };
    for _ in 0..200 {
        let side = rng.next_u32() as usize % 2;
        match rng.next_u32() % 32 {
            choice @ 0..3 => {
                if loses_disks && choice == 0 && side == 0 {
                    pair.disks[0] = StoredMessages::default();
                    owed.clear();
                } else if loses_disks && side == 1 && choice < 2 {
                    pair.disks[1] = StoredMessages::default();
                    taken.push(Vec::new());
                }
                pair.restart(side);
                pair.cut = true;
            }
            3..7 => relink(&mut pair),
            7 => pair.wait(u64::from(rng.next_u32() % 5)),
            8..10 => pair.fetch_all(),
            10..13 => taken.last_mut().unwrap().extend(pair.take(1 + side)),
            choice @ 13..20 => {
                let draft = if choice == 13 { file(9) } else { draft("text") };
                let id = pair.ends[0].send(pair.now, id(1), draft).unwrap();
                pair.perform(0);
                sent.push(id);
                owed.insert(id);
            }
            _ => _ = pair.step(),
        }
    }
    relink(&mut pair);
    for _ in 0..4 {
        pair.wait(RETRY.max.as_secs());
        pair.fetch_all();
        taken.last_mut().unwrap().extend(pair.take(usize::MAX));
        pair.settle();
    }
    pair.wait(1);
    for disk in &taken {
        let ids: BTreeSet<_> = disk.iter().map(|parcel| parcel.id).collect();
        assert_eq!(ids.len(), disk.len(), "seed {seed}: one inbox showed a message twice");
        let texts = disk.iter().filter(|parcel| parcel.kind == MessageKind::Text);
        let places = texts.map(|parcel| sent.iter().position(|id| *id == parcel.id).unwrap());
        assert!(places.is_sorted(), "seed {seed}: out of order");
        owed.retain(|id| !ids.contains(id));
    }
    assert!(owed.is_empty(), "seed {seed}: lost {owed:?}");
    assert!(pair.disks[0].outgoing.is_empty(), "seed {seed}: copies are left");
}

#[test]
fn no_accepted_message_is_lost_or_repeated_by_crashes() {
    for seed in 0..40 {
        run_with_crashes(seed, false);
    }
}

#[test]
fn no_accepted_message_is_lost_with_the_recipients_disk() {
    for seed in 40..160 {
        run_with_crashes(seed, true);
    }
}
