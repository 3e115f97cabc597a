//! Tests of draining recipients, and of messages for a tag.

use super::*;

fn for_tag(text: &str) -> Draft {
    Draft { tag: Some("tag:worker".parse().unwrap()), ..draft(text) }
}

impl Pair {
    fn stranded(&self) -> Vec<MessageId> {
        self.ends[0].stranded(self.now).into_iter().flatten().map(|message| message.id).collect()
    }
}

#[test]
fn a_draining_agent_leaves_new_messages_with_their_sender_until_it_resumes() {
    let mut pair = Pair::new();
    pair.ends[1].set_draining(true);
    let sent = pair.send(draft("later")).unwrap();
    pair.wait(600);
    assert_eq!(pair.ends[0].outgoing(sent).unwrap().1, OutgoingState::Draining);
    assert!(pair.inbox().is_empty() && pair.events[0].is_empty());
    assert_eq!(pair.ends[0].stranded(pair.now), None);
    pair.ends[1].set_draining(false);
    pair.settle();
    assert_eq!(pair.inbox(), ["later"]);
}

#[test]
fn a_message_for_a_tag_moves_if_its_member_is_away_even_after_a_restart() {
    let mut pair = Pair::new();
    pair.restart(1);
    let sent = pair.send(for_tag("job")).unwrap();
    pair.restart(0);
    assert!(pair.stranded().is_empty());
    pair.wait(MEMBER_WAIT.as_secs());
    assert_eq!(pair.stranded(), [sent]);
    assert!(pair.ends[0].redirect(pair.now, sent, id(2)));
    assert!(pair.stranded().is_empty(), "the next member has its own time");
    pair.perform(0);
    pair.restart(0);
    pair.link();
    assert_eq!(pair.ends[0].outgoing(sent).unwrap().0.to, id(2));
    assert!(pair.inbox().is_empty());
}

#[test]
fn every_message_that_was_refused_for_draining_may_move() {
    let mut pair = Pair::new();
    pair.restart(1);
    let sent = ["one", "two"].map(|text| pair.send(for_tag(text)).unwrap());
    pair.ends[1].set_draining(true);
    pair.link();
    assert_eq!(pair.stranded(), sent);
    pair.restart(0);
    assert!(sent.iter().all(|message| pair.ends[0].redirect(pair.now, *message, id(2))));
}

#[test]
fn a_message_that_may_have_arrived_never_moves() {
    let mut pair = Pair::new();
    pair.cut = true;
    let sent = pair.send(for_tag("job")).unwrap();
    // The member may have taken it and lost its disk, so this refusal proves nothing.
    pair.cut = false;
    pair.restart(1);
    pair.ends[1].set_draining(true);
    pair.link();
    assert_eq!(pair.ends[0].outgoing(sent).unwrap().1, OutgoingState::Draining);
    assert!(pair.stranded().is_empty() && !pair.ends[0].redirect(pair.now, sent, id(2)));
    pair.restart(0);
    assert!(!pair.ends[0].redirect(pair.now, sent, id(2)));
}
