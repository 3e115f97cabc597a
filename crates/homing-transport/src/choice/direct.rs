//! Decides when the traffic with one peer leaves its direct path, and when it returns.
//!
//! ```text
//! direct ──fault──► doubt ──the relay answers, the fault stays──► stay on the detour
//!    ▲                                                               │ time is up, or it is as slow
//!    └───────────────────── a punch gets through ◄──── search ◄──────┘
//! ```
//! A path is only left for one that has just answered. So a pause of the peer, or a delay or outage
//! that hits both ways alike, changes nothing. A slow path is only left for one with [`Headroom`].

use std::net::SocketAddr;
use std::time::Duration;

use homing_congestion::Traffic;
use homing_types::Mono;
use homing_types::backoff::Backoff;

use super::PathFault;
use super::gauge::Gauge;
use super::headroom::Headroom;
use super::pace::Pace;

/// The pauses between questions through the relay. They grow with the age of the doubt.
const ASK_PAUSE_MIN: Duration = Duration::from_millis(400);
const ASK_PAUSE_MAX: Duration = Duration::from_secs(2);
/// By how much the relay's answer must beat the direct path's.
const LEAD_MIN: Duration = Duration::from_millis(25);
/// How long a lossy path is doubted, with a round trip on top. QUIC repairs a single burst in that
/// time, and on a short path it also finds a smaller packet size.
const REPAIR_TIME: Duration = Duration::from_millis(300);
/// How long a silent path is doubted before another direct one is sought.
const OTHER_PATH_AFTER: Duration = Duration::from_millis(1_500);
/// The time for moving to the detour, with eight of its round trips on top.
const MOVE_TIME: Duration = Duration::from_secs(1);
/// The longest that data is kept back for a move, which may fail.
const SAVING_TIME_MAX: Duration = Duration::from_secs(2);
/// The shortest stay after a silent path. A punch only passes it once it has healed.
const STAY_MIN: Duration = Duration::from_secs(1);
/// The same after a slow or lossy path, which has to carry the traffic again to show that.
const STAY_SLOW_MIN: Duration = Duration::from_secs(8);
/// The longest stay.
const STAY_MAX: Duration = Duration::from_secs(32);
/// The silence that ends a stay. It is longer than on a direct path, since the other way was bad too.
const STAY_SILENCE_MAX: Duration = Duration::from_millis(800);
/// A path that fails this soon after the return has not healed, so the next stay is twice as long.
const RELAPSE: Duration = Duration::from_secs(4);
/// How long a slow path is kept after the detour was just as slow. A relay may pass a burst, and
/// then limit the rate.
const TRIAL_PAUSE: Backoff = Backoff::from_secs(60, 1_800);
/// The pauses between punches for a lost path. They grow with the time since the loss.
const SEARCH_PAUSE_MIN: Duration = Duration::from_secs(2);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The way that the traffic takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Route {
    /// iroh's own path through the relay, on which most connections begin.
    #[default]
    Relay,
    Direct(SocketAddr),
    Detour,
}

/// What the shell has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Ask the peer through the relay whether it is there.
    Ask,
    /// Have it check its relays, by way of the direct path. Only a sender sees that path's fault, and
    /// only the peer can reopen a connection to the relay that its NAT has forgotten.
    Alert,
    /// Ask it so many times at once, with padding.
    Burst(u64),
    /// Tell it to stay on the detour for so long. A stay of no length ends the running one.
    Tell(PathFault, Duration),
    /// Have iroh probe the peer's addresses, because the detour is known to work.
    Move,
    /// The same, in case a direct path works.
    Search,
    /// The same during a stay, so that both NATs go on letting the other side in. Only a punch makes
    /// the accepting side send, and if the relay fails, nothing can ask it to.
    KeepOpen,
}

/// The choice of path to one peer.
#[derive(Debug, Default)]
pub(crate) struct Choice {
    route: Route,
    /// When the traffic took this route.
    since: Mono,
    gauge: Gauge,
    doubt: Option<Doubt>,
    headroom: Headroom,
    stay: Option<Stay>,
    /// The length of the latest stay that this side has chosen.
    last_stay: Duration,
    /// Until when a move is under way, so that the old path's fault is expected.
    moving_until: Mono,
    /// Until when data is kept back for the detour.
    saving_until: Option<Mono>,
    /// Whether the latest sample found a stay.
    was_staying: bool,
    /// Set from the loss of a direct path until there is one again.
    search: Option<Search>,
    trial_pause: Duration,
    next_trial: Mono,
    fault: Option<PathFault>,
    pace: Pace,
    actions: Vec<Action>,
}

#[derive(Debug)]
struct Doubt {
    since: Mono,
    next_ask: Mono,
    next_search: Mono,
    has_alerted: bool,
    /// When the relay brought the first answer, and its round trip.
    answer: Option<(Mono, Duration)>,
    /// When the path is left if the fault stays, once there is an answer.
    leave_at: Option<Mono>,
}

#[derive(Debug)]
struct Stay {
    until: Mono,
    /// When the NATs are next kept open.
    next_punch: Mono,
    /// The bytes per second that the direct path carried, if this side has measured them.
    rate_before: Option<u64>,
}

#[derive(Debug)]
struct Search {
    since: Mono,
    last: Mono,
}

impl Choice {
    /// Takes a sample of the route in use, and returns what has to be done.
    pub(crate) fn sample(
        &mut self,
        now: Mono,
        route: Route,
        traffic: Traffic,
        rtt: Duration,
    ) -> Vec<Action> {
        if route != self.route {
            self.enter(now, route);
        }
        self.stay.take_if(|stay| now >= stay.until);
        // A stuck window is weak evidence. It counts only on a direct path, which is not left until
        // the peer has answered through the relay.
        let stuck = if matches!(route, Route::Direct(_)) { traffic.stuck } else { Duration::ZERO };
        let fault = self.gauge.sample(now, Traffic { stuck, ..traffic }, rtt);
        let headroom = self.headroom.take_proof().filter(|_| self.gauge.limit().is_some());
        match (route, headroom) {
            (Route::Direct(_), Some(relay_rtt)) => self.leave(now, PathFault::Slow, relay_rtt),
            (Route::Direct(_), None) => self.review_direct(now, fault, rtt),
            (Route::Detour | Route::Relay, _) => self.review_relayed(now, fault),
        }
        self.review_saving(now, rtt);
        std::mem::take(&mut self.actions)
    }

    /// Notes the answer to the question that was sent at `asked`.
    pub(crate) fn on_answer(&mut self, now: Mono, asked: Mono) {
        self.headroom.on_answer(now, asked);
        if let Some(doubt) = self.doubt.as_mut().filter(|it| (it.since..=now).contains(&asked)) {
            doubt.answer.get_or_insert((now, now.since(asked)));
        }
    }

    /// Notes the pause between probes that a peer with a crowd asks for.
    pub(crate) fn on_pace(&mut self, now: Mono, pause: Duration) {
        self.pace.on_announced(now, pause);
    }

    /// Returns whether the peer has asked for such a pause lately.
    pub(crate) fn has_crowd(&self, now: Mono) -> bool {
        !self.pace.pause(now).is_zero()
    }

    /// Follows the peer's decision, since only a sender sees the faults of its direction.
    pub(crate) fn on_told(&mut self, now: Mono, fault: PathFault, length: Duration) {
        if length.is_zero() {
            self.stay = None;
            return;
        }
        let until = now.after(length.min(STAY_MAX));
        let stay = self.stay.get_or_insert(Stay::new(now, until, None));
        stay.until = stay.until.max(until);
        self.fault = Some(fault);
        // If this side has missed a return, its old detour is closed and has to be opened again.
        if now >= self.moving_until {
            self.moving_until = now.after(MOVE_TIME);
            self.actions.push(Action::Move);
        }
    }

    /// Returns whether the detour is to be taken before any direct path.
    pub(crate) fn prefers_detour(&self) -> bool {
        self.stay.is_some()
    }

    /// Returns whether data that the direct path would lose is kept back for the detour.
    pub(crate) fn is_saving_data(&self) -> bool {
        self.saving_until.is_some()
    }

    /// Returns the direct path that is to give way to any other direct one.
    pub(crate) fn doubted(&self) -> Option<SocketAddr> {
        match self.route {
            Route::Direct(address) if self.doubt.is_some() => Some(address),
            _ => None,
        }
    }

    /// Returns why the direct path was left, while there is none.
    pub(crate) fn fault(&self) -> Option<PathFault> {
        self.fault.filter(|_| self.search.is_some())
    }

    /// Returns whether there is or was a direct path. Until then there is nothing to choose.
    pub(crate) fn has_alternative(&self) -> bool {
        self.route != Route::Relay || self.search.is_some()
    }

    /// Returns whether the route is sampled regularly at the moment.
    pub(crate) fn is_watching(&self) -> bool {
        self.gauge.due().is_some()
    }

    /// Returns when the next sample is due, even if nothing happens.
    pub(crate) fn due(&self) -> Option<Mono> {
        let stay = self.stay.as_ref().map(|stay| match self.route {
            Route::Direct(_) => stay.until,
            Route::Detour | Route::Relay => stay.until.min(stay.next_punch),
        });
        let next_step = stay.or(self.search.as_ref().map(Search::due));
        // While neither way answers, samples between two questions show nothing new.
        let unanswered = self.doubt.as_ref().filter(|it| it.answer.is_none());
        let sample = match unanswered.filter(|_| self.gauge.is_long_silent()) {
            Some(doubt) => self.gauge.due().max(Some(doubt.next_ask.min(doubt.next_search))),
            None => self.gauge.due(),
        };
        let verdict = self.doubt.as_ref().and_then(|it| it.leave_at);
        next_step.into_iter().chain(sample).chain(verdict).chain(self.saving_until).min()
    }

    fn enter(&mut self, now: Mono, route: Route) {
        if matches!(route, Route::Direct(_)) {
            self.search = None;
            self.fault = None;
        } else {
            self.search.get_or_insert(Search { since: now, last: now });
        }
        self.route = route;
        self.since = now;
        self.moving_until = now;
        self.gauge = Gauge::default();
        self.doubt = None;
    }

    fn review_direct(&mut self, now: Mono, fault: Option<PathFault>, direct_rtt: Duration) {
        let rate = self.gauge.limit().unwrap_or_default();
        let may_compare =
            now >= self.next_trial && !self.gauge.is_erratic() && self.headroom.is_due(now, rate);
        let is_known = |fault: &PathFault| {
            now < self.moving_until || (*fault == PathFault::Slow && !may_compare)
        };
        let Some(fault) = fault.filter(|fault| !is_known(fault)) else {
            self.doubt = None;
            return;
        };

        let next_search = now.after(OTHER_PATH_AFTER);
        let doubt = self.doubt.get_or_insert(Doubt {
            since: now,
            next_ask: now.max(self.pace.next_question()),
            next_search,
            has_alerted: false,
            answer: None,
            leave_at: None,
        });
        let age = now.since(doubt.since);

        if let Some((answered, rtt)) = doubt.answer {
            if fault == PathFault::Slow {
                // A slow path is left only for one with headroom, which a burst has to show first.
                self.doubt = None;
                return self.actions.push(Action::Burst(self.headroom.start(now, rate, rtt)));
            }

            // What has delayed this answer, such as a busy peer, may be delaying the other too.
            let mut leave_at = answered.after(LEAD_MIN + rtt.saturating_sub(2 * direct_rtt));
            if fault == PathFault::Lossy {
                leave_at = leave_at.max(doubt.since.after(REPAIR_TIME + direct_rtt));
            }
            doubt.leave_at = Some(leave_at);
            if now >= leave_at {
                self.leave(now, fault, rtt);
            }
            return;
        }

        // A silent path would not carry the alert.
        if age >= ASK_PAUSE_MIN && fault != PathFault::Silent && !doubt.has_alerted {
            doubt.has_alerted = true;
            self.actions.push(Action::Alert);
        }

        if now >= doubt.next_ask {
            self.pace.on_asked(now);
            let pause = (age / 4).clamp(ASK_PAUSE_MIN, ASK_PAUSE_MAX);
            doubt.next_ask = now.after(pause).max(self.pace.next_question());
            self.actions.push(Action::Ask);
        }

        // Without a relay, IPv4 may still work where IPv6 has failed.
        if fault != PathFault::Slow && now >= doubt.next_search {
            doubt.next_search = now.after(2 * age);
            self.actions.push(Action::Search);
        }
    }

    fn leave(&mut self, now: Mono, fault: PathFault, rtt: Duration) {
        let least = if fault == PathFault::Silent { STAY_MIN } else { STAY_SLOW_MIN };
        let is_relapse = now.since(self.since) < RELAPSE + 16 * rtt;
        self.last_stay =
            if is_relapse { (2 * self.last_stay).clamp(least, STAY_MAX) } else { least };

        // The stay must outlast the move, but need not begin after it. The answer that gave `rtt`
        // may have waited a second for a new connection to the relay, and eight such round trips
        // on top would double the stay. Test: `a_late_answer_does_not_double_the_stay`.
        let move_time = MOVE_TIME + 8 * rtt;
        let length = (MOVE_TIME + self.last_stay).max(move_time + STAY_MIN).min(STAY_MAX);

        let rate_before = self.gauge.limit().filter(|_| fault != PathFault::Silent);
        self.stay = Some(Stay::new(now, now.after(length), rate_before));
        self.moving_until = now.after(move_time);
        self.doubt = None;
        // That question was not in vain, and the path may fail again.
        self.pace.skip_pause();
        self.fault = Some(fault);
        self.actions.extend([Action::Tell(fault, length), Action::Move]);
    }

    /// Keeps data back once in a stay. If the move fails, QUIC needs the losses to find a packet size.
    fn review_saving(&mut self, now: Mono, rtt: Duration) {
        self.saving_until.take_if(|until| now >= *until);
        if self.stay.is_some() && !self.was_staying && matches!(self.route, Route::Direct(_)) {
            self.saving_until = Some(now.after((MOVE_TIME + 4 * rtt).min(SAVING_TIME_MAX)));
        }
        self.was_staying = self.stay.is_some();
    }

    fn review_relayed(&mut self, now: Mono, fault: Option<PathFault>) {
        let is_silent = fault == Some(PathFault::Silent);
        if let Some(fault) = fault
            && let Some(stay) = &self.stay
        {
            let rates = stay.rate_before.zip(self.gauge.limit());
            // Then the bottleneck is on both ways, and the relay can be spared.
            let is_as_slow =
                !is_silent && rates.is_some_and(|(before, rate)| rate < before * 3 / 2);
            if is_as_slow {
                self.trial_pause = TRIAL_PAUSE.after(self.trial_pause);
                self.next_trial = now.after(self.trial_pause);
                self.actions.push(Action::Tell(fault, Duration::ZERO));
            }

            // The peer is not told of silence, because that would only arrive if the relay worked.
            let is_dead = self.gauge.silence(now) >= STAY_SILENCE_MAX && now >= self.moving_until;
            if is_dead || is_as_slow {
                self.stay = None;
            }
        }

        if let Some(stay) = &mut self.stay {
            if now >= stay.next_punch {
                stay.next_punch = now.after(SEARCH_PAUSE_MIN);
                self.actions.push(Action::KeepOpen);
            }
            return;
        }

        // A silent relay makes a direct path urgent, so the search does not back off.
        let Some(search) = &mut self.search else { return };
        let due = if is_silent { search.last.after(SEARCH_PAUSE_MIN) } else { search.due() };
        if now >= due {
            search.last = now;
            self.actions.push(Action::Search);
        }
    }
}

impl Stay {
    fn new(now: Mono, until: Mono, rate_before: Option<u64>) -> Self {
        Self { until, next_punch: now.after(SEARCH_PAUSE_MIN), rate_before }
    }
}

impl Search {
    fn due(&self) -> Mono {
        self.last
            .after((self.last.since(self.since) / 12).clamp(SEARCH_PAUSE_MIN, SEARCH_PAUSE_MAX))
    }
}

#[cfg(test)]
mod tests;
