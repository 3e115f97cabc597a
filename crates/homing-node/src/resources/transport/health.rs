//! Monitors the configured relays and fails over within seconds.
//!
//! On its own, iroh takes tens of seconds to notice a dead relay and up to 16 s to reconnect. The
//! home relay and failed relays are therefore probed over HTTPS every second, and others every
//! five. After two failures, a relay is removed from iroh's map until it recovers, provided another
//! one works. [`RelayBook::renew`](super::relay_book::RelayBook::renew) bypasses iroh's backoff.
//! A relay that answers probes while iroh is not connected to it is also asked for a WebSocket,
//! which a proxy in between may refuse.
//!
//! Right after a failure or an address change, probes are *eager*: three staggered connections
//! avoid TCP's one-second SYN retry. After a suspend, which iroh does not notice, the connection is
//! replaced ([`network_watch`](super::network_watch)).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use homing_base::RelayRef;
use homing_core::io::DialError;
use hyper::StatusCode;
use iroh::Watcher;
use iroh::endpoint::RelayStatus;
use tokio::sync::watch;
use tokio::time::{Sleep, sleep, timeout};
use tracing::debug;

use super::https::{self, Http, PING_PATH};
use super::limits::{
    PROBE_AGAIN, PROBE_CONNECTION_LIFE, PROBE_DENIED, PROBE_DENIED_REPLACED, PROBE_PERIOD,
    PROBE_PERIOD_IDLE, PROBE_STAGGER, PROBE_TIMEOUT, PROBES_EAGER_DOWN, PROBES_EAGER_MOVED,
    PROBES_STAGGERED,
};
use super::network_watch::Change;
pub use super::relay_status::RelayHealth;
use super::shared::Shared;
use super::tasks::Tasks;
use super::types::TransportEvent;
use super::{proxy, relay_book};

/// Failed probes in a row that make a relay *down*.
const FAILURES_MAX: u32 = 2;
/// How long iroh may stay disconnected from a relay that answers probes.
const RECONNECT_AFTER: Duration = Duration::from_secs(2);
/// How long a renewed connection may take to be accepted or denied.
const VERDICT_TIMEOUT: Duration = Duration::from_secs(10);
const VERDICT_POLL: Duration = Duration::from_millis(50);
/// The size limit for a probe response, which normally has a few bytes.
const PING_BYTES_MAX: usize = 4_096;

/// Watches every configured relay.
pub(super) fn spawn(
    shared: &Arc<Shared>,
    changes: &watch::Receiver<Option<Change>>,
    tasks: &Tasks,
) {
    for relay in shared.book.configured() {
        let monitor = RelayMonitor {
            shared: shared.clone(),
            relay: relay.clone(),
            changes: changes.clone(),
            http: None,
            kept: Duration::ZERO,
            failures: 0,
            reconnect: None,
            denied: false,
            upgrades: None,
            checked: false,
            eager: 0,
        };
        tasks.spawn(monitor.watch());
    }
}

/// Monitors one relay.
struct RelayMonitor {
    shared: Arc<Shared>,
    relay: RelayRef,
    changes: watch::Receiver<Option<Change>>,
    http: Option<Http>,
    /// An upper bound on the age of `http`.
    kept: Duration,
    failures: u32,
    /// The timer for renewing the connection. Counting checks would not work, because every failed
    /// attempt triggers a check.
    reconnect: Option<Pin<Box<Sleep>>>,
    denied: bool,
    /// Whether the latest request for a WebSocket succeeded.
    upgrades: Option<bool>,
    /// Whether the first check is over, so iroh has had time to choose a home relay.
    checked: bool,
    /// The number of eager probes remaining.
    eager: u32,
}

/// The state of iroh's home connection to a relay.
#[derive(PartialEq)]
enum HomeStatus {
    NotHome,
    Connected,
    Waiting,
    Denied(String),
}

impl RelayMonitor {
    async fn watch(mut self) {
        let Some(doors) = self.shared.doors.pair() else { return };
        let mut front = doors.front.home_relay_status();
        let mut main = doors.main.home_relay_status();
        let mut addrs = doors.main.watch_addr();
        drop(doors);
        loop {
            let home_status = self.home_status(front.get().into_iter().chain(main.get()));
            let pause = self.check(home_status).await;
            self.kept += pause;
            if self.kept >= PROBE_CONNECTION_LIFE {
                self.http = None;
            }
            tokio::select! {
                () = sleep(pause) => {}
                changed = front.updated() => if changed.is_err() { return },
                changed = main.updated() => if changed.is_err() { return },
                changed = addrs.updated() => {
                    if changed.is_err() {
                        return;
                    }
                    self.eager = self.eager.max(PROBES_EAGER_MOVED);
                }
                // Keep monitoring even if the network watcher has stopped.
                Ok(()) = self.changes.changed() => self.on_change().await,
            }
        }
    }

    /// Reconnects after a change, which may have broken connections silently.
    async fn on_change(&mut self) {
        let change = *self.changes.borrow_and_update();
        debug!(relay = %self.relay.authority(), ?change, "rechecking a relay");
        self.http = None;
        self.eager = self.eager.max(PROBES_EAGER_MOVED);
        if change == Some(Change::Sleep) {
            self.renew().await;
        }
    }

    /// Runs one check and returns the delay until the next.
    async fn check(&mut self, home_status: HomeStatus) -> Duration {
        if home_status != HomeStatus::Waiting {
            self.reconnect = None;
        }
        if self.denied || matches!(home_status, HomeStatus::Denied(_)) {
            return self.on_denial(home_status).await;
        }
        let alone = self.shared.book.configured().len() == 1;
        let down = self.shared.health.is_down(&self.relay);
        // A sole relay only needs probing while iroh is not connected to it.
        let young = !std::mem::replace(&mut self.checked, true);
        if alone && down && home_status == HomeStatus::Connected {
            // The path works, but is too slow for the probes or has only just recovered.
            (self.failures, self.upgrades) = (0, None);
            self.mark_up().await;
            return PROBE_PERIOD_IDLE;
        }
        if alone && !down && (home_status == HomeStatus::Connected || young) {
            self.http = None;
            return if young { PROBE_PERIOD } else { PROBE_PERIOD_IDLE };
        }
        let doubts_upgrade = match home_status {
            HomeStatus::Connected => false,
            HomeStatus::Waiting => self.reconnect.is_some() || self.upgrades == Some(false),
            _ => self.upgrades != Some(true),
        };
        match self.probe(doubts_upgrade).await {
            Ok(()) => self.on_answer(&home_status, down).await,
            Err(error) => self.on_silence(error, down).await,
        }
        self.eager = self.eager.saturating_sub(1);
        let down_now = self.shared.health.is_down(&self.relay);
        if self.failures > 0 && (!down_now || self.eager > 0) {
            PROBE_AGAIN
        } else if down || home_status != HomeStatus::NotHome {
            PROBE_PERIOD
        } else {
            PROBE_PERIOD_IDLE
        }
    }

    /// Keeps a relay that denies access marked as down, even if it answers probes.
    async fn on_denial(&mut self, home_status: HomeStatus) -> Duration {
        let passes = &self.shared.doors.fleet_passes;
        match home_status {
            HomeStatus::Connected => {
                self.denied = false;
                self.on_reachable().await;
            }
            HomeStatus::Denied(reason) if passes.choose(&self.relay, &reason) => {
                self.retry_access().await
            }
            HomeStatus::Denied(reason) if !self.denied => {
                self.denied = true;
                self.go_down(self.explain_denial(&reason).await).await;
            }
            HomeStatus::Denied(reason) => {
                self.update_error(self.explain_denial(&reason).await);
                let _ = timeout(PROBE_DENIED, passes.choose_next(&self.relay, &reason)).await;
                self.retry_access().await;
            }
            HomeStatus::NotHome if self.is_replaced() => {
                sleep(PROBE_DENIED_REPLACED).await;
                self.denied = false;
                self.on_reachable().await;
            }
            HomeStatus::NotHome | HomeStatus::Waiting => {
                // A relay that has stopped answering does not deny anything.
                if let Err(error) = self.probe(false).await {
                    self.denied = false;
                    self.update_error(error);
                }
            }
        }
        PROBE_PERIOD
    }

    /// Describes a denial. A wrong clock causes one by making the membership invalid.
    async fn explain_denial(&self, reason: &str) -> String {
        let clock = match https::well_known(&self.shared.book, &self.relay).await {
            Err(DialError::ClockSkew { issued, .. }) => format!(
                "; this machine's clock or the relay's is wrong: the relay's current record is dated {issued}"
            ),
            _ => String::new(),
        };
        format!("it denies access: {reason}{clock}")
    }

    /// Reconnects and waits for the relay's verdict. Until iroh has switched to the new URL, it
    /// keeps reporting failures of the old one, which must not trigger another renewal.
    async fn retry_access(&self) {
        self.renew().await;
        let is_waiting = || {
            self.shared.doors.pair().is_some_and(|doors| {
                let homes = [doors.front, doors.main].map(|door| door.home_relay_status().get());
                self.home_status(homes.into_iter().flatten()) == HomeStatus::Waiting
            })
        };
        let verdict = async {
            while is_waiting() {
                sleep(VERDICT_POLL).await;
            }
        };
        let _ = timeout(VERDICT_TIMEOUT, verdict).await;
    }

    /// Returns whether another relay is in use instead.
    fn is_replaced(&self) -> bool {
        !self.shared.health.usable(self.shared.book.configured()).contains(&self.relay)
    }

    async fn on_answer(&mut self, home_status: &HomeStatus, down: bool) {
        self.failures = 0;
        if down {
            self.reconnect = None;
            return self.on_reachable().await;
        }
        if *home_status != HomeStatus::Waiting {
            return;
        }
        let timer = self.reconnect.get_or_insert_with(|| Box::pin(sleep(RECONNECT_AFTER)));
        if timer.now_or_never().is_some() {
            // Another renewal before the verdict would hide a denial.
            self.reconnect = Some(Box::pin(sleep(VERDICT_TIMEOUT)));
            self.renew().await;
        }
    }

    async fn on_silence(&mut self, error: String, down: bool) {
        self.failures += 1;
        if down {
            self.update_error(error);
        } else if self.failures >= FAILURES_MAX {
            self.eager = PROBES_EAGER_DOWN;
            self.go_down(error).await;
        }
    }

    async fn probe(&mut self, with_upgrade: bool) -> Result<(), String> {
        let answer = timeout(PROBE_TIMEOUT, self.ask()).await;
        if let Err(error) = answer.unwrap_or_else(|_| Err(self.silence())) {
            self.http = None;
            return Err(error);
        }
        let Some(http) = self.http.take_if(|_| with_upgrade) else { return Ok(()) };
        let refusal = match timeout(PROBE_TIMEOUT, http.upgrade()).await {
            Ok(Ok(StatusCode::SWITCHING_PROTOCOLS)) => None,
            Ok(Ok(status)) => Some(format!("is refused with HTTP {status}")),
            Ok(Err(error)) => Some(format!("fails ({error})")),
            Err(_) => Some("gets no answer".to_owned()),
        };
        self.upgrades = Some(refusal.is_none());
        refusal.map_or(Ok(()), |refusal| {
            Err(format!(
                "it answers plain requests, but the WebSocket upgrade {refusal}; every proxy or \
                 load balancer on the way must pass WebSockets to /relay"
            ))
        })
    }

    /// Describes a probe that timed out, which may be the proxy's fault.
    fn silence(&self) -> String {
        let url: Option<url::Url> = self.relay.url.parse().ok();
        let proxy = url.and_then(|url| {
            let host = relay_book::bare_host(&url.host()?);
            proxy::route(&self.shared.book, &host, url.port_or_known_default()?)
        });
        let through = proxy.map(|proxy| format!(" through the proxy {proxy}")).unwrap_or_default();
        format!("no answer within a second{through}")
    }

    async fn ask(&mut self) -> Result<(), String> {
        // A closed keep-alive connection does not count as a failure.
        if let Some(http) = &mut self.http
            && http.get(PING_PATH, PING_BYTES_MAX).await.is_ok_and(|(s, _)| s.is_success())
        {
            return Ok(());
        }
        self.kept = Duration::ZERO;
        let http = self.connect().await?;
        let http = self.http.insert(http);
        match http.get(PING_PATH, PING_BYTES_MAX).await? {
            (status, _) if status.is_success() => Ok(()),
            (StatusCode::NOT_FOUND, _) => {
                Err("the server is not a relay (HTTP 404); check the URL's host and port".into())
            }
            (status, _) => Err(format!("it returned HTTP {status}")),
        }
    }

    /// Connects to the relay, racing several attempts while eager.
    async fn connect(&self) -> Result<Http, String> {
        let attempt = |turn: u32| async move {
            sleep(PROBE_STAGGER * turn).await;
            Http::connect(&self.shared.book, &self.relay).await
        };
        let count = if self.eager > 0 { PROBES_STAGGERED } else { 1 };
        let mut attempts: FuturesUnordered<_> = (0..count).map(attempt).collect();
        let mut last = Err("no attempt".to_owned());
        while let Some(ended) = attempts.next().await {
            last = ended;
            if last.is_ok() {
                break;
            }
        }
        last
    }

    fn home_status(&self, homes: impl Iterator<Item = RelayStatus>) -> HomeStatus {
        let mut home_status = HomeStatus::NotHome;
        for home in homes.filter(|h| self.shared.book.relay(h.url()) == self.relay) {
            // A denial under an earlier URL belongs to a connection that is being replaced.
            let is_current = self.shared.book.url(&self.relay).as_ref() == Some(home.url());
            if let Some(reason) = home.auth_denied_reason().filter(|_| is_current) {
                return HomeStatus::Denied(reason.to_owned());
            }
            if !home.is_connected() {
                home_status = HomeStatus::Waiting;
            } else if home_status == HomeStatus::NotHome {
                home_status = HomeStatus::Connected;
            }
        }
        home_status
    }

    async fn go_down(&self, error: String) {
        self.shared.health.down().insert(self.relay.clone(), error.clone());
        self.settle().await;
        let relay = self.relay.clone();
        self.shared.emit(TransportEvent::RelayDown { relay, error }).await;
    }

    /// Keeps the cause current while the relay stays down.
    fn update_error(&self, error: String) {
        self.shared.health.down().entry(self.relay.clone()).and_modify(|old| *old = error);
    }

    async fn on_reachable(&self) {
        if self.mark_up().await == 0 {
            self.renew().await;
        }
    }

    /// Reports the recovery, and returns the number of relays that iroh got back.
    async fn mark_up(&self) -> usize {
        self.shared.health.down().remove(&self.relay);
        let restored = self.settle().await;
        self.shared.emit(TransportEvent::RelayUp { relay: self.relay.clone() }).await;
        restored
    }

    /// Updates iroh's relay map and returns the number of relays restored.
    async fn settle(&self) -> usize {
        let Shared { health, book, doors, .. } = &*self.shared;
        let mut removed = health.removed.lock().await;
        let wanted = health.usable(book.configured());
        let mut back = 0;
        for relay in &wanted {
            if removed.remove(relay).is_some() {
                doors.insert_relay(book, relay).await;
                back += 1;
            }
        }
        for relay in book.configured().iter().filter(|r| !wanted.contains(r)) {
            if !removed.contains_key(relay)
                && let Some(url) = book.renew(relay)
            {
                doors.remove_relay(&url).await;
                removed.insert(relay.clone(), url);
            }
        }
        health.changed.send_replace(());
        back
    }

    /// Reconnects immediately.
    async fn renew(&self) {
        let Shared { health, book, doors, .. } = &*self.shared;
        let removed = health.removed.lock().await;
        if !removed.contains_key(&self.relay)
            && let Some(old) = book.renew(&self.relay)
        {
            doors.insert_relay(book, &self.relay).await;
            doors.remove_relay(&old).await;
        }
    }
}
