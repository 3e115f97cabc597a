//! Keeps one uplink connected to its relay.
//!
//! A closed connection is noticed at once. A silent one is pinged only when packets go unanswered or
//! the relay's own pings stop, so an idle uplink sends nothing unasked. If the ping gets no answer, a
//! second connection races the first, which is kept if it turns out to be merely slow.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{SinkExt, StreamExt};
use homing_base::Mono;
use homing_system::clock;
use iroh::dns::DnsResolver;
use iroh_relay::client::{Client, ClientBuilder, ClientSink, ClientStream, ConnectError};
use iroh_relay::protos::handshake;
use iroh_relay::protos::relay::{ClientToRelayMsg, RelayToClientMsg, Status};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::switch::Switch;
use super::uplink::{State, Uplink};
use super::{Relays, diagnosis};
use crate::limits::{
    KEYS_CACHED, PROBE_AGAIN, PROBE_DENIED, PROBE_PERIOD, PROBE_PERIOD_IDLE, PROBE_STAGGER,
    PROBE_TIMEOUT, PROBES_EAGER_DOWN, PROBES_STAGGERED, UPLINK_BATCH_MAX, UPLINK_BUSY_MAX,
    UPLINK_CONNECT_TIMEOUT, UPLINK_IDLE, UPLINK_SILENCE_MAX, UPLINK_SLOW,
};
use crate::proxy;
use crate::relay_book::{BookResolver, bare_host};
use crate::types::Change;

/// How often the same failure is repeated before its cause is looked for again.
const DIAGNOSE_EVERY: u32 = 8;

/// The task behind an [`Uplink`].
pub(super) struct Connection {
    relays: Arc<Relays>,
    switch: Arc<Switch>,
    uplink: Arc<Uplink>,
    /// The local adapter for `HTTPS_PROXY`.
    tunnel: url::Url,
    changes: watch::Receiver<Option<Change>>,
    /// Fires for every frame from the relay.
    heard: Notify,
    /// When the latest ping was sent.
    pinged: Mutex<Option<Mono>>,
    /// When the relay's port first accepted a connection in the uplink's current state.
    knocked: Mutex<Option<Mono>>,
}

/// Why a connection is no longer used.
enum End {
    Lost,
    Replaced(Box<Client>),
    Released,
}

/// Why an attempt to connect failed.
#[derive(Clone, PartialEq)]
enum Failure {
    /// There is no TCP connection.
    Unreachable(String),
    /// A server answers, but not as a working relay.
    Handshake(String),
    Denied(String),
}

impl Connection {
    pub(super) fn new(
        relays: Arc<Relays>,
        switch: Arc<Switch>,
        uplink: Arc<Uplink>,
        tunnel: url::Url,
        changes: watch::Receiver<Option<Change>>,
    ) -> Self {
        Self {
            relays,
            switch,
            uplink,
            tunnel,
            changes,
            heard: Notify::new(),
            pinged: Mutex::default(),
            knocked: Mutex::default(),
        }
    }

    /// Runs until the uplink is no longer needed.
    pub(super) async fn run(self, mut queue: mpsc::Receiver<ClientToRelayMsg>) {
        let mut next = self.connect(false).await;
        while let Some(client) = next {
            let began = clock::since_boot();
            self.set(State::Up);
            // The relay may have restarted, and its node with it.
            self.doubt_links();
            self.ping();
            let (stream, sink) = client.split();
            self.uplink.set_open(true);
            let end = tokio::select! {
                () = self.read(stream) => End::Lost,
                () = write(sink, &mut queue) => End::Lost,
                end = self.watch() => end,
            };
            self.uplink.set_open(false);
            next = match end {
                End::Replaced(client) => Some(*client),
                End::Released => None,
                End::Lost => {
                    self.set(State::Connecting);
                    if clock::since_boot().since(began) < PROBE_PERIOD {
                        sleep(PROBE_AGAIN).await;
                    }
                    self.connect(true).await
                }
            };
        }
        self.uplink.replace_state(State::Down("it is no longer used".to_owned()));
    }

    async fn read(&self, mut stream: ClientStream) {
        let mut throttled = false;
        while let Some(Ok(frame)) = stream.next().await {
            let now = clock::since_boot();
            self.uplink.on_frame(now, matches!(frame, RelayToClientMsg::Datagrams { .. }));
            self.heard.notify_waiters();
            match frame {
                RelayToClientMsg::Datagrams { remote_endpoint_id, datagrams } => {
                    self.switch.receive(&self.uplink, remote_endpoint_id, datagrams);
                    // Many frames may be buffered, and iroh needs its turn to take them.
                    tokio::task::consume_budget().await;
                }
                RelayToClientMsg::EndpointGone(id) if self.switch.on_gone(&self.uplink, id) => {
                    self.relays.doubt(vec![id]);
                }
                RelayToClientMsg::Ping(token) => self.uplink.enqueue(ClientToRelayMsg::Pong(token)),
                RelayToClientMsg::Pong(_) => {
                    if let Some(sent) = self.pinged.lock().take() {
                        self.uplink.set_rtt(now.since(sent));
                    }
                }
                RelayToClientMsg::Status(Status::RateLimited) if !throttled => {
                    throttled = true;
                    warn!(relay = %self.uplink.relay.authority(), "the relay limits this node's rate");
                }
                _ => {}
            }
        }
    }

    /// Checks the connection whenever there is a reason to doubt it.
    async fn watch(&self) -> End {
        let mut changes = self.changes.clone();
        changes.mark_unchanged();
        loop {
            let change = tokio::select! {
                () = self.uplink.check.notified() => None,
                Ok(()) = changes.changed() => *changes.borrow_and_update(),
                () = sleep(UPLINK_SILENCE_MAX) => {
                    let now = clock::since_boot();
                    if self.uplink.unused_for(now) >= UPLINK_IDLE && self.release() {
                        return End::Released;
                    }
                    if self.uplink.silence(now) < UPLINK_SILENCE_MAX {
                        continue;
                    }
                    None
                }
            };
            if change == Some(Change::Sleep) {
                return End::Lost;
            }
            let heard = self.heard.notified();
            self.ping();
            let replacement = async {
                // A busy relay is not helped by new handshakes.
                let slow = self.uplink.rtt().unwrap_or_default() * 3;
                let patience = sleep(slow.clamp(PROBE_TIMEOUT, UPLINK_CONNECT_TIMEOUT));
                if change.is_none() {
                    tokio::select! { () = patience => {}, Ok(()) = changes.changed() => {} }
                }
                self.set(State::Doubted);
                self.connect(true).await
            };
            tokio::select! {
                biased;
                () = heard => self.set(State::Up),
                client = replacement => {
                    return client.map_or(End::Released, |client| End::Replaced(Box::new(client)));
                }
            }
        }
    }

    fn ping(&self) {
        *self.pinged.lock() = Some(clock::since_boot());
        self.uplink.enqueue(ClientToRelayMsg::Ping([0; 8]));
    }

    /// Tries until it is connected. Returns `None` if a relay that is not in use has failed.
    async fn connect(&self, again: bool) -> Option<Client> {
        let (mut lost, mut changes) = (self.relays.lost.subscribe(), self.changes.clone());
        changes.mark_unchanged();
        let (mut failures, mut last) = (0, None);
        loop {
            let pass = self.pass();
            let failure = tokio::select! {
                outcome = self.attempt(again || failures > 0, pass.as_deref()) => match outcome {
                    Ok(client) => return Some(client),
                    Err(failure) => failure,
                },
                never = self.go_down_if_slow(again) => match never {},
                // The attempt may be waiting on a network that is gone.
                Ok(()) = changes.changed() => continue,
            };
            if self.has_better_pass(&failure, pass.as_deref()) {
                continue;
            }
            // An overloaded relay turns new connections away in order to serve the old ones.
            if matches!(failure, Failure::Handshake(_)) && !self.time_to_catch_up().is_zero() {
                timeout(UPLINK_SLOW, changes.changed()).await.ok();
                continue;
            }
            // The same failure may have another cause by now.
            if last.as_ref() != Some(&failure) || failures % DIAGNOSE_EVERY == 0 {
                self.set(State::Down(self.explain(&failure).await));
            }
            failures += 1;
            tokio::select! {
                () = sleep(self.pause(&failure, failures)) => {}
                () = self.better_pass(&failure, pass.as_deref()) => {}
                Ok(()) = lost.changed() => {}
                Ok(()) = changes.changed() => {}
            }
            last = Some(failure);
            if self.release() {
                return None;
            }
        }
    }

    /// Lets another relay take over while an attempt goes on.
    async fn go_down_if_slow(&self, again: bool) -> Infallible {
        let after = if again && !self.may_be_busy() { PROBE_TIMEOUT } else { UPLINK_SLOW };
        sleep(after + self.uplink.rtt().unwrap_or_default().min(PROBE_TIMEOUT) * 5).await;
        sleep(self.time_to_catch_up()).await;
        if self.uplink.state().error().is_none() {
            self.set(State::Down(diagnosis::silence(&self.relays.book, &self.uplink.relay)));
        }
        std::future::pending().await
    }

    /// Returns how much longer a silent relay counts as busy. Giving up the only one gains nothing,
    /// and all its members would then replace their links and records at once.
    fn time_to_catch_up(&self) -> Duration {
        let knocked = *self.knocked.lock();
        let since = knocked.filter(|_| self.may_be_busy());
        since.map_or(Duration::ZERO, |at| at.after(UPLINK_BUSY_MAX).since(clock::since_boot()))
    }

    fn may_be_busy(&self) -> bool {
        self.uplink.state() == State::Doubted && !self.has_other_relay()
    }

    async fn attempt(&self, knock_first: bool, pass: Option<&str>) -> Result<Client, Failure> {
        let book = &self.relays.book;
        let invalid = || Failure::Unreachable("its URL is invalid".to_owned());
        let url = book.url_to_connect(&self.uplink.relay).ok_or_else(invalid)?;
        let host = url.host().map(|host| bare_host(&host)).ok_or_else(invalid)?;
        let port = url.port_or_known_default().ok_or_else(invalid)?;
        if knock_first {
            self.knock(&host, port).await.map_err(Failure::Unreachable)?;
            self.knocked.lock().get_or_insert_with(clock::since_boot);
        }
        let resolver = DnsResolver::custom(BookResolver(book.clone()));
        let mut builder = ClientBuilder::new(url, self.switch.key.secret.clone(), resolver)
            .tls_client_config(book.client_config());
        if proxy::route(book, &book.real_host(&host), port).is_some() {
            builder = builder.proxy_url(self.tunnel.clone());
        }
        if book.is_own_listener(&host, port) {
            builder = builder.key_cache_capacity(KEYS_CACHED);
        }
        if let Some(pass) = pass {
            builder = builder.auth_token(pass);
        }
        match timeout(UPLINK_CONNECT_TIMEOUT, builder.connect()).await {
            Ok(Ok(client)) => Ok(client),
            Ok(Err(ConnectError::Handshake {
                source: handshake::Error::ServerDeniedAuth { reason, .. },
                ..
            })) => Err(Failure::Denied(reason)),
            Ok(Err(error)) => Err(Failure::Handshake(format!("{error:#}"))),
            Err(_) => Err(Failure::Handshake(diagnosis::silence(book, &self.uplink.relay))),
        }
    }

    /// Waits for a TCP connection. While no relay works, further attempts overlap the first, because
    /// TCP waits a second or more to repeat a lost SYN.
    async fn knock(&self, host: &str, port: u16) -> Result<(), String> {
        let knock = || proxy::reach(&self.relays.book, host, port);
        let mut knocks = FuturesUnordered::from_iter([knock()]);
        let mut next = pin!(sleep(PROBE_STAGGER));
        loop {
            tokio::select! {
                Some(outcome) = knocks.next() => return outcome.map(drop),
                () = &mut next => {
                    if knocks.len() < PROBES_STAGGERED as usize || !self.has_other_relay() {
                        knocks.push(knock());
                    }
                    next.set(sleep(PROBE_STAGGER));
                }
            }
        }
    }

    /// Returns the time until the next attempt. It varies from node to node, so that a fleet does
    /// not return all at once.
    fn pause(&self, failure: &Failure, failures: u32) -> Duration {
        let longest = match failure {
            _ if !self.uplink.is_kept() => PROBE_PERIOD,
            Failure::Denied(_) => PROBE_DENIED,
            _ if self.has_other_relay() => PROBE_PERIOD_IDLE,
            Failure::Unreachable(_) if failures < PROBES_EAGER_DOWN => PROBE_AGAIN,
            Failure::Unreachable(_) => PROBE_PERIOD,
            Failure::Handshake(_) => PROBE_PERIOD * 2,
        };
        let pause = (PROBE_AGAIN * 2_u32.pow(failures.min(8))).min(longest);
        let share = self.switch.key.secret.public().as_bytes()[failures as usize % 32];
        pause / 2 + pause * u32::from(share) / 512
    }

    fn has_other_relay(&self) -> bool {
        self.relays.connected().iter().any(|relay| *relay != self.uplink.relay)
    }

    fn pass(&self) -> Option<String> {
        self.relays.passes.extend(&self.uplink.relay, self.switch.key.pass.as_deref())
    }

    /// Returns whether a denial names a fleet for which there is another proof than the one `used`.
    fn has_better_pass(&self, failure: &Failure, used: Option<&str>) -> bool {
        let Failure::Denied(reason) = failure else { return false };
        self.relays.passes.choose(&self.uplink.relay, reason);
        self.pass().as_deref() != used
    }

    async fn better_pass(&self, failure: &Failure, used: Option<&str>) {
        let mut available = self.relays.passes.changes();
        while !self.has_better_pass(failure, used) && available.changed().await.is_ok() {}
    }

    async fn explain(&self, failure: &Failure) -> String {
        let (book, relay) = (&self.relays.book, &self.uplink.relay);
        match failure {
            Failure::Unreachable(error) => error.clone(),
            Failure::Handshake(error) if !self.uplink.is_kept() => error.clone(),
            Failure::Handshake(error) => {
                diagnosis::find_fault(book, relay).await.unwrap_or_else(|| error.clone())
            }
            Failure::Denied(reason) => diagnosis::explain_denial(book, relay, reason).await,
        }
    }

    fn doubt_links(&self) {
        self.relays.doubt(self.switch.through(&self.uplink));
    }

    fn release(&self) -> bool {
        self.switch.release(&self.uplink)
    }

    fn set(&self, state: State) {
        let before = self.uplink.replace_state(state.clone());
        if before == state {
            return;
        }
        *self.knocked.lock() = None;
        let (relay, door) = (self.uplink.relay.authority(), self.switch.key.door);
        debug!(relay, ?door, ?state, "uplink changed");
        // A late answer from the only relay is not a reason to replace the links through it.
        let is_lost = before.is_connected() && !state.is_connected();
        if is_lost || (state == State::Doubted && self.has_other_relay()) {
            self.doubt_links();
        }
        if self.uplink.is_kept() {
            if before == State::Up {
                self.relays.lost.send_replace(());
            }
            self.relays.review();
        }
    }
}

/// Writes the queued frames until the connection fails.
async fn write(mut sink: ClientSink, queue: &mut mpsc::Receiver<ClientToRelayMsg>) {
    let mut batch = Vec::new();
    while queue.recv_many(&mut batch, UPLINK_BATCH_MAX).await > 0 {
        let mut frames = futures_util::stream::iter(batch.drain(..).map(Ok));
        if sink.send_all(&mut frames).await.is_err() {
            return;
        }
    }
}
