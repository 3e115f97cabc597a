//! Shares the system resolver's answers within the process.
//!
//! A name has at most one look-up at a time, which runs to its end even if nobody waits. The last
//! good addresses stand in while the resolver is slow or failing (RFC 8767).

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long an answer is reused. A look-up is two queries, so a name costs less than one a second.
const FRESH_FOR: Duration = Duration::from_millis(2_300);
/// The same after the first failure of a name that has never resolved. It doubles with each one.
const FAILURE_FRESH_FOR: Duration = Duration::from_millis(250);
/// How long a look-up may run before the last good addresses are used.
const STALE_AFTER: Duration = Duration::from_millis(500);
/// The duration from which a look-up is reported as slow.
const SLOW: Duration = Duration::from_secs(2);
/// How old a reported fault may be before the name is looked up again.
const RECHECK_AFTER: Duration = Duration::from_secs(10);
/// The names that are remembered, which also bounds the threads. The oldest gives way.
const NAMES_MAX: usize = 1_024;

static NAMES: Mutex<BTreeMap<String, Name>> = Mutex::new(BTreeMap::new());

/// What the latest look-up of a host and the latest connection to it have shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostReport {
    /// The number of its last good addresses.
    pub addresses: usize,
    /// The look-up failed.
    pub is_failing: bool,
    /// The look-up was slow, or is overdue.
    pub is_slow: bool,
    /// IPv6 had a head start and stayed silent, while IPv4 connected.
    pub is_ipv6_silent: bool,
}

/// Reports on a host name that has been looked up. An old fault is checked again in the background.
#[must_use]
pub fn report(host: &str) -> Option<HostReport> {
    let name = NAMES.lock().get(host).cloned()?;
    let report = name.report();
    let is_old = name.state.borrow().ended.is_none_or(|at| at.elapsed() >= RECHECK_AFTER);
    if is_old && (report.is_failing || report.is_slow) {
        name.refresh();
    }
    Some(report)
}

/// Has every name looked up again at its next use, as after a change of network.
pub fn expire_names() {
    for name in NAMES.lock().values() {
        name.expire();
    }
}

/// One host name.
#[derive(Clone)]
pub(super) struct Name {
    /// Blocks until it has the addresses. A failure has none.
    resolve: Arc<dyn Fn() -> Vec<SocketAddr> + Send + Sync>,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    addresses: Vec<SocketAddr>,
    /// When `addresses` arrived.
    resolved: Option<Instant>,
    running_since: Option<Instant>,
    /// When the latest look-up ended, and how long it had taken.
    ended: Option<Instant>,
    took: Duration,
    /// The look-ups that have failed since `resolved`.
    failures: u32,
    /// Whether a caller needs `addresses` however old they are.
    is_kept: bool,
    /// The address that connected last.
    winner: Option<SocketAddr>,
    is_ipv6_silent: bool,
}

impl Name {
    pub(super) fn new(resolve: impl Fn() -> Vec<SocketAddr> + Send + Sync + 'static) -> Self {
        Self { resolve: Arc::new(resolve), state: watch::Sender::default() }
    }

    /// Returns the process's entry for a host.
    pub(super) fn shared(host: &str) -> io::Result<Self> {
        let mut names = NAMES.lock();
        if let Some(name) = names.get(host) {
            return Ok(name.clone());
        }
        if names.len() >= NAMES_MAX {
            let idle = names.iter().filter_map(|(host, name)| {
                let state = name.state.borrow();
                state.running_since.is_none().then_some((state.is_kept, state.resolved, host))
            });
            let oldest = idle.min().map(|(_, _, host)| host.clone());
            names.remove(&oldest.ok_or_else(|| io::Error::other("too many DNS look-ups wait"))?);
        }
        let query = (host.to_owned(), 0_u16);
        let name = Self::new(move || query.to_socket_addrs().into_iter().flatten().collect());
        names.insert(host.to_owned(), name.clone());
        Ok(name)
    }

    /// Returns the current addresses, or earlier ones that are younger than `stale_max`.
    pub(super) async fn addresses(&self, stale_max: Duration) -> io::Result<Vec<SocketAddr>> {
        self.refresh();
        self.state.send_modify(|state| state.is_kept |= stale_max == Duration::MAX);
        let is_usable = || self.state.borrow().resolved.is_some_and(|at| at.elapsed() < stale_max);
        if is_usable() {
            let waited = self.state.borrow().waited();
            timeout(STALE_AFTER.saturating_sub(waited), self.answer()).await.ok();
            return Ok(self.state.borrow().addresses.clone());
        }
        let addresses = self.answer().await;
        if is_usable() {
            return Ok(addresses);
        }
        Err(io::Error::new(io::ErrorKind::NotFound, "its host name does not resolve in DNS"))
    }

    /// Waits for the running look-up, if any, and returns the last good addresses.
    pub(super) async fn answer(&self) -> Vec<SocketAddr> {
        let mut states = self.state.subscribe();
        let idle = states.wait_for(|state| state.running_since.is_none()).await;
        idle.map_or_default(|state| state.addresses.clone())
    }

    /// Works like [`Name::answer`], but waits for the next look-up if none is running.
    pub(super) async fn next_answer(&self) -> Vec<SocketAddr> {
        let fresh_for = self.state.borrow().fresh_for();
        sleep(fresh_for).await;
        self.refresh();
        self.answer().await
    }

    pub(super) fn winner(&self) -> Option<SocketAddr> {
        self.state.borrow().winner
    }

    pub(super) fn on_connected(&self, winner: Option<SocketAddr>, is_ipv6_silent: bool) {
        self.state.send_modify(|state| {
            state.winner = winner;
            state.is_ipv6_silent = is_ipv6_silent;
        });
    }

    pub(super) fn report(&self) -> HostReport {
        let state = self.state.borrow();
        HostReport {
            addresses: state.addresses.len(),
            is_failing: state.failures > 0,
            is_slow: state.took.max(state.waited()) >= SLOW,
            is_ipv6_silent: state.is_ipv6_silent,
        }
    }

    pub(super) fn expire(&self) {
        self.state.send_modify(|state| state.ended = None);
    }

    /// Starts a look-up, unless one is running or the last answer is fresh.
    fn refresh(&self) {
        if !self.state.send_if_modified(State::begin) {
            return;
        }
        let name = self.clone();
        // A runtime would wait for its own blocking threads when it shuts down.
        let thread = std::thread::Builder::new().name("homing-dns".to_owned()).spawn(move || {
            let addresses = (name.resolve)();
            name.state.send_modify(|state| state.end(addresses));
        });
        if thread.is_err() {
            self.state.send_modify(|state| state.end(Vec::new()));
        }
    }
}

impl State {
    fn begin(&mut self) -> bool {
        let is_due = self.running_since.is_none() && self.fresh_for().is_zero();
        if is_due {
            self.running_since = Some(Instant::now());
        }
        is_due
    }

    fn end(&mut self, addresses: Vec<SocketAddr>) {
        self.took = self.waited();
        self.running_since = None;
        self.ended = Some(Instant::now());
        if addresses.is_empty() {
            self.failures = self.failures.saturating_add(1);
        } else {
            self.failures = 0;
            self.addresses = addresses;
            self.resolved = self.ended;
        }
    }

    fn waited(&self) -> Duration {
        self.running_since.map_or_default(|since| since.elapsed())
    }

    /// Returns how much longer the latest answer is reused.
    fn fresh_for(&self) -> Duration {
        let lifetime = match self.resolved {
            Some(_) => FRESH_FOR,
            None => FRESH_FOR.min(FAILURE_FRESH_FOR * 2_u32.pow(self.failures.clamp(1, 8) - 1)),
        };
        self.ended.map_or_default(|at| lifetime.saturating_sub(at.elapsed()))
    }
}
