//! Tests of persistent subscriptions whose subscriber returns without its store.

use super::*;

impl Pair {
    /// Queues two events for a subscriber that is away.
    fn with_queued_events() -> Self {
        let mut pair = Self::new();
        pair.keep("t", true);
        pair.restart(1);
        pair.publish("one");
        pair.publish("two");
        pair
    }

    fn keep(&mut self, name: &str, keep: bool) {
        self.ends[1].keep(topic(name), keep).unwrap();
        self.settle();
    }

    fn publish(&mut self, text: &str) {
        let told =
            self.ends[0].publish(self.now, &topic("t"), text.as_bytes(), |_| Standing::Present);
        assert_eq!(told.unwrap().queued, 1);
        self.settle();
    }

    fn states(&self) -> Vec<OutgoingState> {
        self.ends[0].outbox().map(|(_, state)| state).collect()
    }
}

#[test]
fn events_wait_until_a_subscriber_that_has_lost_its_store_subscribes_again() {
    let mut pair = Pair::with_queued_events();
    pair.lose_disk(1);
    pair.link();
    pair.keep("other", true);
    pair.publish("three");

    // They outlast a restart of the publisher, and do not hold up a message.
    pair.restart(0);
    pair.link();
    pair.send(draft("message")).unwrap();
    pair.wait(600);
    assert_eq!(pair.states(), [OutgoingState::NotSubscribed; 3]);

    pair.keep("t", true);
    assert_eq!(pair.inbox(), ["message", "one", "two", "three"]);

    // The new inbox can end the subscription that it has taken over.
    pair.keep("t", false);
    pair.keep("other", false);
    assert_eq!(pair.disks[0].subscribers, []);
}

#[test]
fn events_that_expire_while_they_wait_for_a_new_subscription_leave_a_gap() {
    let mut pair = Pair::with_queued_events();
    pair.lose_disk(1);
    pair.link();
    pair.wait(LIFETIME.as_secs() + 61);
    pair.keep("t", true);
    let missed: Vec<_> = pair.ends[1].inbox().map(|it| it.parcel.missed()).collect();
    assert_eq!(missed, [Some(2)]);
}

#[test]
fn a_listener_on_the_new_host_takes_the_subscription_over() {
    for listens_before_the_link in [false, true] {
        let mut pair = Pair::with_queued_events();
        pair.lose_disk(1);
        if listens_before_the_link {
            pair.ends[1].listen(vec![topic("t")]).unwrap();
        }
        pair.link();
        for topics in [vec![topic("t")], vec![]] {
            pair.ends[1].listen(topics).unwrap();
            pair.settle();
        }

        pair.publish("three");
        assert_eq!(pair.inbox(), ["one", "two", "three"]);
    }
}

#[test]
fn a_subscription_that_was_ended_without_a_link_leaves_no_events_behind() {
    let mut pair = Pair::with_queued_events();
    pair.keep("t", false);
    pair.link();
    assert_eq!(pair.states(), []);
    assert_eq!(pair.ends[0].subscribers(), []);
    assert!(pair.inbox().is_empty());
}

#[test]
fn the_publisher_can_end_a_subscription_that_its_subscriber_has_forgotten() {
    let mut pair = Pair::with_queued_events();
    pair.lose_disk(1);
    pair.link();
    assert!(pair.ends[0].drop_subscriber(id(1), topic("t")));
    pair.wait(1);
    assert_eq!(pair.states(), []);
}
