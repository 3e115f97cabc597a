//! Accepts the streams that peers open to one service.
//!
//! A service has one listener, or several of one [`Group`] that take turns.

use std::collections::VecDeque;
use std::sync::Arc;

use homing_api::streams::{Handling, Protocol};
use homing_api::{ApiError, Code, HOMING};
use homing_core::message::Refusal;
use homing_os::shares::Shares;
use homing_os::task;
use homing_retry::SUCCESSOR_WAIT_MAX;
use homing_transport::reset::ResetCause;
use homing_types::Service;
use serde::Deserialize;
use tokio::sync::{Semaphore, mpsc};
use tracing::debug;

use super::{BACKLOG_MAX, Stream, Streams};

/// The longest name of a group.
const GROUP_BYTES_MAX: usize = 64;
/// Listeners per service, which is more than a machine has worker processes.
const GROUP_MEMBERS_MAX: usize = 1_024;

/// A label under which the worker processes of one program share a service.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Group(String);

impl TryFrom<String> for Group {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let is_printable = name.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        if !is_printable || !(1..=GROUP_BYTES_MAX).contains(&name.len()) {
            return Err(format!("a group has 1 to {GROUP_BYTES_MAX} printable ASCII characters"));
        }
        Ok(Self(name))
    }
}

/// A reserved place in a listener's queue, and the protocol that the listener announces.
pub(super) type Place = (Protocol, mpsc::OwnedPermit<Stream>);

/// The accept queues of one service's listeners.
#[derive(Debug)]
pub(super) struct Queues {
    pub(super) protocol: Protocol,
    pub(super) admits_late: bool,
    pub(super) handling: Handling,
    group: Option<Group>,
    /// The queue whose turn it is comes first.
    senders: VecDeque<mpsc::Sender<Stream>>,
}

impl Queues {
    /// Reserves a place in the next queue that has room.
    fn reserve(&mut self) -> Option<Place> {
        for _ in 0..self.senders.len() {
            let sender = self.senders[0].clone();
            self.senders.rotate_left(1);
            if let Ok(place) = sender.try_reserve_owned() {
                return Some((self.protocol, place));
            }
        }
        None
    }

    /// Checks that another listener may join.
    fn admit(
        &self,
        service: &Service,
        protocol: Protocol,
        group: Option<&Group>,
    ) -> Result<(), ApiError> {
        if group.is_none() || group != self.group.as_ref() || protocol != self.protocol {
            let message = format!("{service} is already exposed");
            return Err(ApiError::new(Code::AlreadyExists, message).hint(format!(
                "choose another name, stop its listener, or run: {HOMING} expose rm {service}"
            )));
        }
        if self.senders.len() >= GROUP_MEMBERS_MAX {
            let message = format!("{GROUP_MEMBERS_MAX} listeners already share {service}");
            return Err(ApiError::new(Code::LimitReached, message));
        }
        Ok(())
    }
}

/// A service that trusted peers can reach until this is dropped.
#[derive(Debug)]
pub struct Listener {
    service: Service,
    incoming: mpsc::Receiver<Stream>,
    streams: Arc<Streams>,
}

impl Listener {
    /// Returns the next stream, or `None` once the node has stopped.
    ///
    /// A caller whose rules name tools, methods or paths is refused, because nothing checks them on
    /// such a stream. So is one that opens streams faster than its rate.
    pub async fn accept(&mut self) -> Option<Stream> {
        loop {
            if let Some(stream) = self.accept_unjudged().await?.admit_bytes() {
                return Some(stream);
            }
        }
    }

    /// Returns the next stream, to which the receiver must apply its caller's permit.
    pub async fn accept_unjudged(&mut self) -> Option<Stream> {
        self.incoming.recv().await
    }

    /// Accepts streams that continue work during a drain. The receiver must refuse new work on them.
    pub fn admit_late_streams(&self) {
        if let Some(queues) = self.streams.tables().listeners.get_mut(&self.service) {
            queues.admits_late = true;
        }
    }

    /// Tells later callers how the service is treated.
    pub fn announce(&self, handling: Handling) {
        if let Some(queues) = self.streams.tables().listeners.get_mut(&self.service) {
            queues.handling = handling;
        }
    }

    /// Returns the service name.
    #[must_use]
    pub fn service(&self) -> &Service {
        &self.service
    }

    /// Runs `serve` in a task for each stream, until the node stops. Beyond `total` streams, further
    /// ones wait in the backlog. Beyond `per_peer`, a peer's streams are dropped.
    pub async fn serve<F: Future<Output: Send> + Send + 'static>(
        mut self,
        total: usize,
        per_peer: usize,
        serve: impl Fn(Stream) -> F,
    ) {
        let (slots, shares) = (Arc::new(Semaphore::new(total)), Shares::of(per_peer));
        while let Some(stream) = self.accept().await {
            let span = stream.span();
            let Some(share) = shares.take(stream.peer()) else {
                span.in_scope(|| {
                    debug!(reason = "the peer has too many streams", "stream refused")
                });
                continue;
            };
            let slot = slots.clone().acquire_owned().await.expect("never closed");
            let serving = serve(stream);
            task::spawn_in(span, async move { drop((serving.await, slot, share)) });
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut tables = self.streams.tables();
        self.incoming.close();
        if let Some(queues) = tables.listeners.get_mut(&self.service) {
            queues.senders.retain(|sender| !sender.is_closed());
            if queues.senders.is_empty() {
                tables.listeners.remove(&self.service);
            }
        }
        drop(tables);
        while let Ok(stream) = self.incoming.try_recv() {
            self.streams.enqueue(&self.service, None, stream);
        }
    }
}

impl Streams {
    /// Registers a user's service until the listener is dropped.
    ///
    /// # Errors
    /// [`Code::Usage`] if the name is reserved, or [`Code::AlreadyExists`] if it is in use outside
    /// the group.
    pub fn listen(
        self: &Arc<Self>,
        service: Service,
        protocol: Protocol,
        group: Option<Group>,
    ) -> Result<Listener, ApiError> {
        Self::expect_unreserved(&service)?;
        self.add_listener(service, protocol, group)
    }

    /// Refuses the name of a built-in service.
    pub fn expect_unreserved(service: &Service) -> Result<(), ApiError> {
        if service.is_reserved() {
            let message = format!("{service} is a reserved name; choose another");
            return Err(ApiError::new(Code::Usage, message)
                .why("card, content, files, message, topic and tun are built-in services"));
        }
        Ok(())
    }

    /// Registers the built-in service with a reserved `name`.
    pub fn listen_built_in(self: &Arc<Self>, name: &str) -> Listener {
        let service = name.parse().expect("a service name");
        self.add_listener(service, Protocol::Bytes, None).expect("the name is reserved")
    }

    fn add_listener(
        self: &Arc<Self>,
        service: Service,
        protocol: Protocol,
        group: Option<Group>,
    ) -> Result<Listener, ApiError> {
        let mut tables = self.tables();
        if let Some(queues) = tables.listeners.get(&service) {
            queues.admit(&service, protocol, group.as_ref())?;
        }
        tables.restarting.remove(&service);
        let (sender, incoming) = mpsc::channel(BACKLOG_MAX);
        let first = Queues {
            protocol,
            admits_late: false,
            handling: Handling::default(),
            group,
            senders: VecDeque::new(),
        };
        tables.listeners.entry(service.clone()).or_insert(first).senders.push_back(sender);
        drop(tables);
        Ok(Listener { service, incoming, streams: self.clone() })
    }

    /// Has callers wait for a service whose program is ending, as they do for a host's successor.
    ///
    /// The daemon cannot tell a redeployment from an end. "No such service" is final, so a restart
    /// of 3 s would cost its callers their tasks and sessions. Test:
    /// `a_program_that_restarts_is_waited_for`.
    pub fn expect_restart(&self, service: &Service) {
        let now = self.agent.clock.mono();
        let restarting = &mut self.tables().restarting;
        restarting.retain(|_, until| now < *until);
        restarting.insert(service.clone(), now.after(SUCCESSOR_WAIT_MAX));
    }

    pub(super) fn is_restarting(&self, service: &Service) -> bool {
        self.tables().restarting.get(service).is_some_and(|until| self.agent.clock.mono() < *until)
    }

    /// Reserves a place with one of a service's listeners, and waits for it if all queues are full.
    pub(super) async fn place(&self, service: &Service) -> Result<Place, Refusal> {
        loop {
            let (protocol, queue) = {
                let mut tables = self.tables();
                let queues = tables.listeners.get_mut(service).ok_or(Refusal::NoSuchService)?;
                if let Some(place) = queues.reserve() {
                    return Ok(place);
                }
                queues.senders.rotate_left(1);
                (queues.protocol, queues.senders[0].clone())
            };
            // If this listener has gone, another of its group may be left.
            if let Ok(slot) = queue.reserve_owned().await {
                return Ok((protocol, slot));
            }
        }
    }

    /// Queues a stream at its reserved place or, if that listener has gone, with another of its group.
    pub(super) fn enqueue(
        &self,
        service: &Service,
        reserved: Option<mpsc::OwnedPermit<Stream>>,
        stream: Stream,
    ) {
        let protocol = stream.protocol();
        // A listener closes its queue under this lock, and then passes on what is in it.
        let mut tables = self.tables();
        let listening = tables.listeners.get(service).into_iter().flat_map(|it| &it.senders);
        let mut open = listening.chain(&tables.console).filter(|queue| !queue.is_closed());
        let reserved = reserved.filter(|place| open.any(|it| place.same_channel_as_sender(it)));
        let queues = tables.listeners.get_mut(service).filter(|it| it.protocol == protocol);
        let place = reserved.or_else(|| Some(queues?.reserve()?.1));
        if let Some(place) = place {
            place.send(stream);
            return;
        }
        drop(tables);
        // Dropping the stream would look like an empty response to the peer.
        self.abort(stream.id(), ResetCause::Withdrawn);
    }

    /// Returns the services that have a listener.
    pub fn services(&self) -> Vec<Service> {
        self.tables().listeners.keys().cloned().collect()
    }

    /// Works like [`Self::services`], but gives up soon, for code that may run while a stream ends.
    pub fn try_services(&self) -> Option<Vec<Service>> {
        let tables = self.tables.try_lock_for(std::time::Duration::from_millis(50))?;
        Some(tables.listeners.keys().cloned().collect())
    }
}
