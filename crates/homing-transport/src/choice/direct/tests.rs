use homing_core::limits::PACE_MAX;

use super::*;
use crate::choice::CROWD_MEMORY;
use crate::choice::gauge::SAMPLE_PERIOD;

const RTT: Duration = Duration::from_millis(20);
const DIRECT: Route =
    Route::Direct(SocketAddr::new(std::net::IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 1));

/// What a path does with a sender that offers 5 MB a second.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Path {
    Good,
    Dead,
    SmallPacketsOnly,
    /// QUIC's probes pass and carry data, but full packets do not.
    BlackHole,
    /// It passes a burst, but no more than 1 Mbit/s for long.
    Throttled,
    /// It is behind an uplink of 8 Mbit/s.
    Full,
}

impl Path {
    const ALL: [Self; 6] = [
        Self::Good,
        Self::Dead,
        Self::BlackHole,
        Self::SmallPacketsOnly,
        Self::Throttled,
        Self::Full,
    ];

    fn traffic(self) -> Traffic {
        let none = Traffic::default();
        match self {
            Self::Good => Traffic { delivered: 1_000_000, ..none },
            Self::Dead => Traffic { unanswered: SAMPLE_PERIOD, ..none },
            Self::SmallPacketsOnly => Traffic { delivered: 100, lost: 2_400, ..none },
            Self::BlackHole => {
                Traffic { delivered: 2_400, lost: 4_400, loses_full_packets: true, ..none }
            }
            Self::Throttled => Traffic { delivered: 25_000, busy: SAMPLE_PERIOD, ..none },
            Self::Full => Traffic { delivered: 200_000, busy: SAMPLE_PERIOD, ..none },
        }
    }

    fn can_open(self) -> bool {
        matches!(self, Self::Good | Self::Throttled | Self::Full)
    }
}

/// One side, with a peer that does as it is told.
struct World {
    choice: Choice,
    now: Mono,
    route: Route,
    actions: Vec<Action>,
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            choice: Choice::default(),
            now: Mono::default(),
            route: DIRECT,
            actions: Vec::new(),
        };
        world.run(10, Path::Good, Path::Good);
        world
    }

    /// Returns the time spent on the direct path.
    fn run(&mut self, seconds: u64, direct: Path, relayed: Path) -> Duration {
        let end = self.now.after(Duration::from_secs(seconds));
        let mut on_direct = Duration::ZERO;
        while self.now < end {
            self.now = self.now.after(SAMPLE_PERIOD);
            on_direct += SAMPLE_PERIOD * u32::from(self.route == DIRECT);
            let used = if self.route == DIRECT { direct } else { relayed };
            for action in self.choice.sample(self.now, self.route, used.traffic(), RTT) {
                match action {
                    Action::Ask if relayed != Path::Dead => {
                        self.choice.on_answer(self.now.after(RTT), self.now)
                    }
                    Action::Burst(questions) if matches!(relayed, Path::Good | Path::Throttled) => {
                        for _ in 0..questions {
                            self.choice.on_answer(self.now.after(RTT), self.now);
                        }
                    }
                    Action::Move if relayed.can_open() => self.route = Route::Detour,
                    Action::Search if direct.can_open() => self.route = DIRECT,
                    _ => {}
                }
                self.actions.push(action);
            }
        }
        on_direct
    }

    fn count(&self, action: Action) -> usize {
        self.actions.iter().filter(|it| **it == action).count()
    }
}

#[test]
fn a_healthy_path_needs_no_action_and_no_timer() {
    let world = World::new();
    assert_eq!(world.actions, []);
    assert_eq!(world.choice.due(), None);
}

#[test]
fn a_late_answer_does_not_double_the_stay() {
    let World { mut choice, now, .. } = World::new();
    choice.leave(now, PathFault::Lossy, Duration::from_secs(1));
    assert_eq!(choice.actions[0], Action::Tell(PathFault::Lossy, Duration::from_secs(10)));
}

#[test]
fn a_bad_path_is_left_with_its_reason_and_taken_again_once_it_heals() {
    let faults = [
        (Path::Dead, PathFault::Silent),
        (Path::SmallPacketsOnly, PathFault::Lossy),
        (Path::Throttled, PathFault::Slow),
    ];
    for (path, fault) in faults {
        let mut world = World::new();
        assert!(world.run(8, path, Path::Good) < Duration::from_secs(3), "{path:?}");
        assert_eq!(world.choice.fault(), Some(fault));
        world.run(5, Path::Good, Path::Good);
        assert_eq!(world.route, DIRECT, "{path:?}");
        assert_eq!(world.choice.fault(), None);
        assert_eq!(world.choice.due(), None);
    }
}

#[test]
fn a_peer_that_the_relay_does_not_reach_is_alerted_once_if_the_path_still_carries_something() {
    let cases = [
        (Path::Throttled, Path::Dead, 1),
        (Path::BlackHole, Path::Dead, 1),
        (Path::Dead, Path::Dead, 0),
        (Path::Throttled, Path::Good, 0),
    ];
    for (direct, relayed, alerts) in cases {
        let mut world = World::new();
        world.run(60, direct, relayed);
        assert_eq!(world.count(Action::Alert), alerts, "{direct:?} beside {relayed:?}");
    }
}

#[test]
fn a_dead_path_is_left_for_a_good_one_whatever_came_before() {
    let states = || Path::ALL.into_iter().flat_map(|a| Path::ALL.map(|b| (a, b)));
    for (first, second) in states().flat_map(|a| states().map(move |b| (a, b))) {
        for seconds in [1, 3, 20] {
            for (direct, relayed, good) in
                [(Path::Dead, Path::Good, Route::Detour), (Path::Good, Path::Dead, DIRECT)]
            {
                let mut world = World::new();
                world.run(seconds, first.0, first.1);
                world.run(seconds, second.0, second.1);
                world.run(3, direct, relayed);
                assert_eq!(world.route, good, "after {seconds} s each of {first:?} and {second:?}");
            }
        }
    }
}

#[test]
fn a_black_hole_is_left_within_a_second() {
    let mut world = World::new();
    world.run(1, Path::BlackHole, Path::Good);
    assert_eq!(world.choice.fault(), Some(PathFault::Lossy));
}

#[test]
fn a_lost_burst_moves_nothing_even_if_the_relay_answers_first() {
    let mut world = World::new();
    let traffic = Path::BlackHole.traffic();
    assert_eq!(world.choice.sample(world.now, DIRECT, traffic, RTT), [Action::Ask]);
    world.choice.on_answer(world.now.after(RTT), world.now);
    assert_eq!(world.choice.sample(world.now.after(4 * RTT), DIRECT, traffic, RTT), []);
    world.run(3, Path::Good, Path::Good);
    assert_eq!(world.actions, []);
}

#[test]
fn data_is_kept_back_only_once_for_a_move_that_fails() {
    let mut world = World::new();
    for second in 0..8 {
        world.run(1, Path::BlackHole, Path::BlackHole);
        assert_eq!(world.choice.is_saving_data(), second == 0);
    }
}

#[test]
fn an_outage_of_both_ways_moves_nothing() {
    let mut world = World::new();
    world.run(60, Path::Dead, Path::Dead);
    assert_eq!(world.count(Action::Move), 0);
    assert!(world.count(Action::Search) <= 4);
}

#[test]
fn a_path_that_stays_throttled_gets_a_tenth_of_the_time() {
    assert!(World::new().run(600, Path::Throttled, Path::Good) < Duration::from_secs(60));
}

#[test]
fn a_full_uplink_moves_nothing_and_does_not_hide_a_later_throttle() {
    let mut world = World::new();
    world.run(600, Path::Full, Path::Full);
    assert_eq!(world.actions, [Action::Ask, Action::Burst(128)].repeat(5));
    world.run(4, Path::Throttled, Path::Good);
    assert_eq!(world.route, Route::Detour);
}

#[test]
fn a_host_whose_rate_swings_without_loss_keeps_its_path() {
    let World { mut choice, mut now, .. } = World::new();
    for sample in 0..100 {
        now = now.after(SAMPLE_PERIOD);
        let path = if sample / 5 % 2 == 0 { Path::Full } else { Path::Throttled };
        assert_eq!(choice.sample(now, DIRECT, path.traffic(), RTT), []);
    }
}

#[test]
fn a_relay_that_only_passes_bursts_is_rarely_tried() {
    let mut world = World::new();
    assert!(world.run(600, Path::Throttled, Path::Throttled) > Duration::from_secs(585));
    assert_eq!(world.count(Action::Move), 4);
}

#[test]
fn the_search_for_a_lost_path_slows_to_one_punch_a_minute() {
    let mut world = World::new();
    world.run(1_200, Path::Dead, Path::Good);
    world.actions.clear();
    world.run(600, Path::Dead, Path::Good);
    assert_eq!(world.actions, [Action::Search; 10]);
}

#[test]
fn the_nats_are_kept_open_for_as_long_as_a_stay_lasts() {
    let mut world = World::new();
    world.choice.on_told(world.now, PathFault::Slow, Duration::from_secs(11));
    world.run(10, Path::Good, Path::Good);
    assert_eq!((world.route, world.count(Action::KeepOpen)), (Route::Detour, 5));
    world.run(60, Path::Good, Path::Good);
    assert_eq!((world.route, world.count(Action::KeepOpen)), (DIRECT, 5));
}

#[test]
fn the_peer_can_ask_for_the_detour_but_not_for_ever() {
    let mut world = World::new();
    world.choice.on_told(world.now, PathFault::Slow, Duration::MAX);
    assert_eq!(world.run(30, Path::Good, Path::Good), SAMPLE_PERIOD);
    world.run(3, Path::Good, Path::Good);
    assert_eq!(world.route, DIRECT);
}

#[test]
fn a_side_that_has_missed_the_return_follows_the_next_move() {
    let mut world = World::new();
    world.run(10, Path::Dead, Path::Good);
    world.run(2, Path::Dead, Path::Dead);
    world.choice.on_told(world.now, PathFault::Silent, STAY_MAX);
    let actions = world.choice.sample(world.now, Route::Detour, Path::Dead.traffic(), RTT);
    assert_eq!(actions, [Action::Move]);
    assert!(world.choice.prefers_detour());
}

#[test]
fn a_stuck_window_is_silence_although_another_connection_gets_answers() {
    let mut world = World::new();
    let traffic = Traffic { delivered: 100, stuck: 2 * SAMPLE_PERIOD, ..Traffic::default() };
    let asked = world.now.after(SAMPLE_PERIOD);
    assert_eq!(world.choice.sample(asked, DIRECT, traffic, RTT), [Action::Ask]);
    let answered = asked.after(RTT);
    world.choice.on_answer(answered, asked);
    assert_eq!(world.choice.sample(answered, DIRECT, traffic, RTT), []);
    let due = world.choice.due().unwrap();
    assert_eq!(due, answered.after(LEAD_MIN));
    assert!(world.choice.sample(due, DIRECT, traffic, RTT).contains(&Action::Move));
}

#[test]
fn a_verdict_comes_on_time_and_needs_one_sample_of_its_own() {
    let World { mut choice, now: asked, .. } = World::new();
    let traffic = Path::BlackHole.traffic();
    assert_eq!(choice.sample(asked, DIRECT, traffic, RTT), [Action::Ask]);
    let mut now = asked.after(2 * RTT);
    choice.on_answer(now, asked);
    let mut times = Vec::new();
    while choice.sample(now, DIRECT, traffic, RTT).is_empty() && times.len() < 20 {
        now = choice.due().unwrap();
        times.push(now.since(asked).as_millis());
    }
    assert_eq!(times, [90, 140, 190, 240, 290, (REPAIR_TIME + RTT).as_millis()]);
    assert!(choice.prefers_detour());
}

#[test]
fn a_silent_peer_with_a_crowd_is_asked_at_its_own_pace() {
    let mut world = World::new();
    world.choice.on_pace(world.now, Duration::from_secs(8));
    world.choice.on_pace(world.now, Duration::from_secs(1));
    // A hub that is behind answers now and then, and each silence is a new doubt.
    for _ in 0..5 {
        world.run(3, Path::Dead, Path::Dead);
        world.run(1, Path::Good, Path::Dead);
    }
    assert_eq!(world.count(Action::Ask), 3);
    world.run(CROWD_MEMORY.as_secs(), Path::Good, Path::Good);
    world.actions.clear();
    world.run(2, Path::Dead, Path::Dead);
    assert_eq!(world.count(Action::Ask), 5);
}

#[test]
fn a_dead_path_to_a_peer_with_a_crowd_is_left_as_soon_as_any_other() {
    let on_dead_path = |pace| {
        let mut world = World::new();
        world.choice.on_pace(world.now, pace);
        let first = world.run(2, Path::Dead, Path::Good);
        world.run(4, Path::Good, Path::Good);
        assert_eq!(world.route, DIRECT);
        (first, world.run(2, Path::Dead, Path::Good))
    };
    assert_eq!(on_dead_path(PACE_MAX), on_dead_path(Duration::ZERO));
}
