//! The simulated world in which every model runs: its clock, events, wakeups and randomness.
//!
//! ```text
//! World ─► event or wakeup ─► Model ─► the core's state machines ─► outputs ─► delay ─► World
//! ```
//! A [`Model`] owns the nodes and decides how long a message takes and whether it arrives. Changing
//! the order of events or of random draws changes the result of every seed.

mod queue;
mod random;
mod trace;
mod traffic;

use std::time::Duration;

use homing_types::{Mono, Now, Wall};

use queue::Queue;
pub(crate) use random::Random;
pub(crate) use trace::{Trace, hex};
pub(crate) use traffic::{KEEP_ALIVE_BYTES_PER_SECOND, LINK_BYTES, Traffic};

/// A network of nodes that runs in a [`World`].
pub(crate) trait Model: Sized {
    /// What the model schedules, such as the arrival of a message or the end of a session.
    type Event;

    fn world(&mut self) -> &mut World<Self::Event>;

    fn on_event(&mut self, event: Self::Event);

    /// Handles a wakeup that was requested with [`World::wake_at`].
    fn on_wake(&mut self, _node: usize) {}

    /// Advances simulated time.
    fn advance(&mut self, duration: Duration) {
        self.advance_until(duration, |_| false);
    }

    /// Handles events until `done` holds or `limit` has passed, and returns the time taken.
    fn advance_until(&mut self, limit: Duration, done: impl Fn(&Self) -> bool) -> Duration {
        let start = self.world().time;
        let end = start.after(limit);
        while !done(self) {
            match self.world().pop_until(end) {
                Some(Entry::Event(event)) => self.on_event(event),
                Some(Entry::Wake(node)) if self.world().take_wakeup(node) => self.on_wake(node),
                Some(Entry::Wake(_)) => {}
                None => break,
            }
        }
        let world = self.world();
        world.count_uptime();
        world.time.since(start)
    }
}

enum Entry<E> {
    Event(E),
    Wake(usize),
}

/// The state that all models have in common. `E` is the model's event.
pub(crate) struct World<E> {
    /// The true time, which the clock of a node may deviate from.
    pub time: Mono,
    pub random: Random,
    /// The number of events and wakeups so far.
    pub events: u64,
    pub trace: Trace,
    /// The traffic since the last [`World::take_traffic`].
    pub traffic: Traffic,
    /// The sum of all results of [`World::take_traffic`].
    pub total: Traffic,
    /// The number of nodes whose uptime counts towards the traffic rates.
    pub population: usize,
    /// The wall-clock time at which `time` is zero.
    epoch: Wall,
    queue: Queue<Entry<E>>,
    /// The earliest scheduled wakeup of each node.
    wakeups: Vec<Mono>,
    counted_to: Mono,
}

impl<E> Default for World<E> {
    fn default() -> Self {
        Self::new(Random::default(), Wall(0))
    }
}

impl<E> World<E> {
    pub(crate) fn new(random: Random, epoch: Wall) -> Self {
        Self {
            time: Mono(0),
            random,
            events: 0,
            trace: Trace::default(),
            traffic: Traffic::default(),
            total: Traffic::default(),
            population: 0,
            epoch,
            queue: Queue::default(),
            wakeups: Vec::new(),
            counted_to: Mono(0),
        }
    }

    /// Creates the world that a seed stands for in DHT and gossip scenarios and in the lab.
    pub(crate) fn for_scenario(seed: u64) -> Self {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&seed.to_be_bytes());
        Self { time: Mono(1), ..Self::new(Random::from_bytes(bytes), Wall(1_800_000_000_000)) }
    }

    pub(crate) fn now(&self) -> Now {
        Now { mono: self.time, wall: Wall(self.epoch.0 + self.time.0 / 1_000) }
    }

    pub(crate) fn elapsed_seconds(&self) -> f64 {
        self.time.0 as f64 / 1e6
    }

    pub(crate) fn schedule(&mut self, at: Mono, event: E) {
        self.queue.push(at, Entry::Event(event));
    }

    pub(crate) fn later(&mut self, delay: Duration, event: E) {
        self.schedule(self.time.after(delay), event);
    }

    /// Schedules a node's wakeup, unless an earlier one is pending.
    pub(crate) fn wake_at(&mut self, node: usize, due: Option<Mono>) {
        if node >= self.wakeups.len() {
            self.wakeups.resize(node + 1, Mono::MAX);
        }
        if let Some(due) = due.filter(|due| *due < self.wakeups[node]) {
            self.wakeups[node] = due;
            self.queue.push(due.max(self.time), Entry::Wake(node));
        }
    }

    /// Forgets the pending wakeup of a node that has stopped.
    pub(crate) fn cancel_wakeup(&mut self, node: usize) {
        self.wakeups[node] = Mono::MAX;
    }

    /// Returns `false` for a wakeup that an earlier one has replaced.
    fn take_wakeup(&mut self, node: usize) -> bool {
        let is_due = self.wakeups[node] <= self.time;
        if is_due {
            self.cancel_wakeup(node);
        }
        is_due
    }

    /// Moves the clock to the next entry and returns it, or moves it to `end` if none is due.
    fn pop_until(&mut self, end: Mono) -> Option<Entry<E>> {
        let Some((at, entry)) = self.queue.pop_until(end) else {
            self.time = end;
            return None;
        };
        self.time = self.time.max(at);
        self.events += 1;
        Some(entry)
    }

    pub(crate) fn count_join(&mut self) {
        self.count_uptime();
        self.population += 1;
        self.traffic.joins += 1;
    }

    pub(crate) fn count_leave(&mut self) {
        self.count_uptime();
        self.population -= 1;
        self.traffic.leaves += 1;
    }

    fn count_uptime(&mut self) {
        let elapsed = self.time.since(self.counted_to).as_secs_f64();
        self.traffic.node_seconds += elapsed * self.population as f64;
        self.counted_to = self.time;
    }

    /// Returns the traffic since the previous call.
    pub(crate) fn take_traffic(&mut self) -> Traffic {
        self.total += self.traffic;
        std::mem::take(&mut self.traffic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct Sleeper {
        world: World<()>,
        woken: Vec<u64>,
    }

    impl Model for Sleeper {
        type Event = ();

        fn world(&mut self) -> &mut World<()> {
            &mut self.world
        }

        fn on_event(&mut self, (): ()) {}

        fn on_wake(&mut self, _: usize) {
            self.woken.push(self.world.time.0);
        }
    }

    #[test]
    fn only_the_earliest_wakeup_of_a_node_fires() {
        let mut model = Sleeper::default();
        for due in [5_000, 2_000, 7_000] {
            model.world.wake_at(3, Some(Mono(due)));
        }
        model.advance(Duration::from_secs(1));
        assert_eq!((model.woken, model.world.time), (vec![2_000], Mono(1_000_000)));
    }
}
