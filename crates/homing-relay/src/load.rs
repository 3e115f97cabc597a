//! Protects established clients when the relay is short of processor time.
//!
//! A new connection costs far more than a forwarded packet. If handshakes delay the traffic of
//! established clients, those time out and reconnect, and soon nobody is served. So handshakes take
//! turns, and while the runtime lags most new connections are closed before they cost anything.

use std::sync::Arc;
use std::time::Duration;

use homing_os::clock::awake_since_boot;
use homing_types::Mono;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

const SAMPLE_PERIOD: Duration = Duration::from_millis(250);
/// The lag from which a sample is late. A CPU quota alone pauses a process for up to 100 ms.
const LAG_MAX: Duration = Duration::from_millis(200);
/// How many more late samples than timely ones mean overload. A single pause does not.
const PRESSURE_OVERLOADED: u8 = 3;
/// Bounds the number of timely samples that end an overload.
const PRESSURE_MAX: u8 = 6;
/// The connections accepted per sample during an overload. Lag makes samples rarer, too.
const TRICKLE: u8 = 4;
/// How many handshakes may be ready to run at once.
const TURNS: usize = 8;
/// The longest wait for a turn. Clients give up after 10 s, and must not be served after that.
const TURN_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a refusal is reported.
const REFUSAL_SHOWN: Duration = Duration::from_secs(60);

/// Decides which new connections the relay can afford.
#[derive(Debug)]
pub(crate) struct Load {
    state: Mutex<State>,
    turns: Semaphore,
}

#[derive(Debug, Default)]
struct State {
    lag: Duration,
    pressure: u8,
    /// During an overload, how many connections may come in before the next sample.
    allowance: Option<u8>,
    refused: u64,
    last_refusal: Option<Mono>,
}

/// What metrics and health items say about the load.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadReport {
    /// How late the last sample ran.
    pub lag: Duration,
    /// Connections refused since the start.
    pub refused: u64,
    /// Whether one was refused in the last minute.
    pub(crate) is_refusing: bool,
}

impl Load {
    pub(crate) fn new() -> Self {
        Self { state: Mutex::default(), turns: Semaphore::new(TURNS) }
    }

    /// Keeps measuring how long a task that is ready waits to run.
    pub(crate) async fn measure(self: Arc<Self>) {
        loop {
            let before = awake_since_boot();
            sleep(SAMPLE_PERIOD).await;
            // A task that a timer wakes may skip the queue.
            tokio::task::yield_now().await;
            self.on_sample(awake_since_boot().since(before).saturating_sub(SAMPLE_PERIOD));
        }
    }

    pub(crate) fn on_sample(&self, lag: Duration) {
        let mut state = self.state.lock();
        state.lag = lag;
        state.pressure = if lag >= LAG_MAX {
            (state.pressure + 1).min(PRESSURE_MAX)
        } else {
            state.pressure.saturating_sub(1)
        };
        let threshold = if state.allowance.is_some() { 1 } else { PRESSURE_OVERLOADED };
        state.allowance = (state.pressure >= threshold).then_some(TRICKLE);
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        self.state.lock().allowance.is_some()
    }

    /// Returns whether to serve a new connection, and counts a refusal.
    pub(crate) fn admits(&self) -> bool {
        let mut state = self.state.lock();
        if state.allowance == Some(0) {
            state.on_refusal();
            return false;
        }
        state.allowance = state.allowance.map(|left| left - 1);
        true
    }

    /// Returns `true` when a handshake may do its work, or counts a refusal if that takes too long.
    ///
    /// A turn lasts for one round of the scheduler and never includes a wait for the client, so
    /// slow clients cannot hold up others.
    pub(crate) async fn take_turn(&self) -> bool {
        let Ok(Ok(_turn)) = timeout(TURN_WAIT_MAX, self.turns.acquire()).await else {
            self.state.lock().on_refusal();
            return false;
        };
        tokio::task::yield_now().await;
        true
    }

    pub(crate) fn report(&self) -> LoadReport {
        let state = self.state.lock();
        LoadReport { lag: state.lag, refused: state.refused, is_refusing: state.is_refusing() }
    }
}

impl State {
    fn is_refusing(&self) -> bool {
        self.last_refusal.is_some_and(|at| awake_since_boot().since(at) < REFUSAL_SHOWN)
    }

    fn on_refusal(&mut self) {
        if !self.is_refusing() {
            tracing::warn!("the relay is short of processor time and refuses some new connections");
        }
        self.refused += 1;
        self.last_refusal = Some(awake_since_boot());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted_of_100(load: &Load) -> usize {
        (0..100).filter(|_| load.admits()).count()
    }

    #[test]
    fn one_long_pause_is_not_an_overload() {
        let load = Load::new();
        load.on_sample(Duration::from_secs(60));
        assert_eq!(admitted_of_100(&load), 100);
        assert!(!load.report().is_refusing);
    }

    #[test]
    fn lasting_lag_leaves_a_trickle_until_it_has_passed() {
        let load = Load::new();
        for _ in 0..1_000 {
            load.on_sample(LAG_MAX);
        }
        assert_eq!(admitted_of_100(&load), usize::from(TRICKLE));
        assert!(load.report().is_refusing);
        assert_eq!(load.report().refused, 100 - u64::from(TRICKLE));
        for _ in 1..PRESSURE_MAX {
            load.on_sample(Duration::ZERO);
            assert_eq!(admitted_of_100(&load), usize::from(TRICKLE));
        }
        load.on_sample(Duration::ZERO);
        assert_eq!(admitted_of_100(&load), 100);
    }
}
