//! Watches whether the hosts of the gateway's kept streams acknowledge what is sent to them.
//!
//! A request on a kept stream is sent without asking first, so only this shows that its host died.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use homing_api::Code;
use homing_gateway::{Holder, Host};
use homing_mcp::observe::shared::{Readings, RequestRecord};
use homing_streams::call_limit::CallLimit;
use homing_streams::dialer::Dialer;
use homing_streams::streams::Stream;
use homing_streams::streams::reported::Reporter;
use homing_types::{Mono, Service};
use hyper::http::request::Parts;
use iroh::endpoint::Connection;
use parking_lot::Mutex;

/// What an acknowledgement may take besides two round trips. A lane uses QUIC only every 100 ms,
/// and QUIC may delay an acknowledgement by 25 ms.
const ACK_DELAY_MAX: Duration = Duration::from_millis(150);

/// The hosts that have streams, by the ID of their connection.
#[derive(Clone, Default)]
pub(crate) struct Hosts(Arc<Mutex<BTreeMap<usize, Weak<WatchedHost>>>>);

/// What the streams of one connection share.
struct WatchedHost {
    hosts: Hosts,
    dialer: Dialer,
    holder: Holder,
    connection: Connection,
    /// The count of acknowledgements at the oldest request that has had none since, and its time.
    awaited: Mutex<Option<(u64, Mono)>>,
    /// When the host last failed a probe. The lock lets requests share one.
    failed_probe: tokio::sync::Mutex<Option<Mono>>,
}

/// The other end of one stream.
struct StreamHost {
    watched: Arc<WatchedHost>,
    calls: Reporter,
}

impl Hosts {
    pub(crate) fn of(&self, dialer: &Dialer, stream: &Stream) -> Arc<dyn Host> {
        Arc::new(StreamHost { watched: self.watched(dialer, stream), calls: Reporter::of(stream) })
    }

    fn watched(&self, dialer: &Dialer, stream: &Stream) -> Arc<WatchedHost> {
        let connection = stream.connection();
        let mut hosts = self.0.lock();
        let known = hosts.entry(connection.stable_id()).or_default();
        if let Some(host) = known.upgrade() {
            return host;
        }
        let host = Arc::new(WatchedHost {
            hosts: self.clone(),
            dialer: dialer.clone(),
            holder: Holder { node: stream.peer(), endpoint: stream.endpoint() },
            connection,
            awaited: Mutex::default(),
            failed_probe: tokio::sync::Mutex::default(),
        });
        *known = Arc::downgrade(&host);
        host
    }
}

impl WatchedHost {
    fn now(&self) -> Mono {
        self.dialer.agent.clock.mono()
    }

    /// Counts QUIC's acknowledgements, and the stream frames in which a lane's arrive.
    fn acknowledgements(&self) -> u64 {
        let frames = self.connection.stats().frame_rx;
        frames.acks + frames.path_acks + frames.stream
    }

    fn ack_time_max(&self) -> Duration {
        ACK_DELAY_MAX + 2 * homing_transport::in_use::rtt(&self.connection)
    }

    /// Makes a new call, which tells a busy host from a dead one as every call does.
    async fn fails_probe(&self) -> bool {
        self.dialer.transport.forget_promise(self.holder.endpoint);
        let card = Service::CARD.parse().expect("a valid service name");
        let opened = self.dialer.try_connect(self.holder.node, &card, CallLimit::PATIENT).await;
        opened.is_err_and(|error| matches!(error.code, Code::PeerOffline | Code::NoRoute))
    }

    fn on_request(&self) {
        let count = self.acknowledgements();
        let mut awaited = self.awaited.lock();
        if awaited.is_none_or(|(before, _)| before != count) {
            *awaited = Some((count, self.now()));
        }
    }

    fn is_overdue(&self) -> bool {
        if self.dialer.transport.is_doubted(&self.connection) {
            return true;
        }
        let Some((count, sent)) = *self.awaited.lock() else { return false };
        let waited = self.now().since(sent);
        // The first test spares most requests the connection's lock.
        let is_overdue = waited > ACK_DELAY_MAX
            && self.acknowledgements() == count
            && waited >= self.ack_time_max();
        if is_overdue {
            self.dialer.transport.forget_promise(self.holder.endpoint);
        }
        is_overdue
    }

    async fn is_gone(&self, age: Duration) -> bool {
        let asked = self.now();
        tokio::time::sleep(self.ack_time_max()).await;
        let is_owed = || {
            let awaited = *self.awaited.lock();
            awaited.is_some_and(|(count, since)| {
                since.after(age) <= asked && self.acknowledgements() == count
            })
        };
        let mut failed = self.failed_probe.lock().await;
        if *failed < Some(asked) && is_owed() && Box::pin(self.fails_probe()).await {
            *failed = Some(self.now());
        }
        *failed >= Some(asked) && is_owed()
    }
}

#[async_trait]
impl Host for StreamHost {
    fn holder(&self) -> Holder {
        self.watched.holder
    }

    fn on_request(&self) {
        self.watched.on_request();
    }

    fn on_response(&self) {
        *self.watched.awaited.lock() = None;
    }

    fn is_overdue(&self) -> bool {
        self.watched.is_overdue()
    }

    async fn is_gone(&self, age: Duration) -> bool {
        self.watched.is_gone(age).await
    }

    fn has_bulk(&self) -> bool {
        self.calls.has_bulk()
    }

    fn record(
        &self,
        request: &Parts,
        readings: Option<Readings>,
    ) -> Option<Arc<dyn RequestRecord>> {
        Some(Arc::new(self.calls.begin(request, readings)?))
    }
}

impl Drop for WatchedHost {
    fn drop(&mut self) {
        let id = self.connection.stable_id();
        let mut hosts = self.hosts.0.lock();
        // A new stream may have replaced the entry already.
        if hosts.get(&id).is_some_and(|host| host.strong_count() == 0) {
            hosts.remove(&id);
        }
    }
}
