//! Takes an incoming stream from its header to its listener's queue, or refuses it.
//!
//! A stream for which the queue has no room waits until its caller gives up. The transport's limit
//! on streams per connection bounds their number.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use homing_api::Code;
use homing_api::calls::{CallKind, Direction};
use homing_control::decisions::Question;
use homing_control::problem;
use homing_core::io::TrustState;
use homing_core::message::Refusal;
use homing_core::{Answer, Command, Failure};
use homing_os::task;
use homing_transport::{IncomingStream, Transport};
use homing_types::{NodeId, Service};
use tokio::sync::OwnedSemaphorePermit;
use tracing::{debug, info};

use super::Streams;
use super::listener::Place;

/// The timeout for sending an accept reply.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

impl Streams {
    /// Takes the streams whose decision is published straight from the transport. The others stay
    /// behind the messages that came before them, which the core may need in order to decide.
    pub fn take_decided(&self, transport: &Transport) {
        let streams = self.me.clone();
        transport.offer_streams(Box::new(move |incoming| {
            let streams = streams.upgrade()?;
            let question = Question::Authorize(incoming.endpoint, incoming.service.clone());
            if streams.agent.decisions.answer(question).is_none() {
                return Some(incoming);
            }
            streams.on_incoming(incoming);
            None
        }));
    }

    /// Authorises an incoming stream and passes it to the service's listener.
    pub fn on_incoming(&self, incoming: IncomingStream) {
        let Some(streams) = self.me.upgrade() else { return };
        task::spawn_in(incoming.span(), async move { streams.admit(incoming).await });
    }

    async fn admit(&self, incoming: IncomingStream) {
        // Trust comes before the service, so that a stranger cannot find out which ones exist.
        let service = incoming.service.clone();
        let peer = match self.authorize(&incoming).await {
            Ok(peer) => peer,
            Err(failure) => return self.deny(incoming, failure).await,
        };

        let mut reserving = Box::pin(self.reserve(peer, &service));
        let reserved = if let Some(reserved) = reserving.as_mut().now_or_never() {
            reserved
        } else {
            debug!("waiting for room in the service's queue");
            let reserved = tokio::select! {
                reserved = reserving => reserved,
                () = self.until_refused(&service), if !incoming.continues() => {
                    return incoming.refuse_draining();
                }
                () = incoming.abandoned() => return debug!("the caller left before the answer"),
            };
            // The caller may have lost its access during the wait.
            if let Err(failure) = self.authorize(&incoming).await {
                return self.deny(incoming, failure).await;
            }
            reserved
        };

        // Count the stream before asking whether the agent drains, so that a drain either refuses
        // it or waits for it.
        let admitting = self.admitting.clone();
        let is_late = self.refuses(&service);
        if is_late && !(incoming.continues() && self.admits_late(&service)) {
            debug!(%service, "stream refused while draining");
            return incoming.refuse_draining();
        }

        match reserved {
            Ok((place, _turn)) => self.accept(incoming, peer, place, is_late).await,
            Err(Refusal::NoSuchService) if self.is_restarting(&service) => {
                debug!(%service, "stream refused while its program restarts");
                incoming.refuse_restarting();
            }
            Err(refusal) => {
                drop(admitting);
                let code = problem::of_refusal("", refusal).code;
                self.refuse(incoming, Some(peer), refusal, code).await;
            }
        }
    }

    async fn authorize(&self, incoming: &IncomingStream) -> Result<NodeId, Failure> {
        let service = incoming.service.clone();
        let command = Command::Authorize { endpoint: incoming.endpoint, service };
        match self.agent.raw_command(command).await {
            Ok(Ok(Answer::Authorized { peer })) => Ok(peer),
            Ok(Err(failure)) => Err(failure),
            _ => Err(Failure::Unproven { endpoint: incoming.endpoint }),
        }
    }

    async fn reserve(
        &self,
        peer: NodeId,
        service: &Service,
    ) -> Result<(Place, OwnedSemaphorePermit), Refusal> {
        let line = self.tables().turns.line(peer, service);
        let turn = line.acquire_owned().await.expect("never closed");
        Ok((self.route(peer, service).await?, turn))
    }

    /// Resolves when a drain turns the streams to `service` away.
    async fn until_refused(&self, service: &Service) {
        let mut draining = self.draining.subscribe();
        while !self.refuses(service) {
            draining.changed().await.expect("this table holds the sender");
        }
    }

    async fn accept(
        &self,
        mut incoming: IncomingStream,
        peer: NodeId,
        (protocol, slot): Place,
        is_late: bool,
    ) {
        let service = incoming.service.clone();
        let Ok(party) = self.party(peer, &service, Direction::In).await else { return };

        // A promise delays a stop, which the built-in services are not worth.
        if !self.is_draining() && !service.is_reserved() {
            incoming.promise_answers();
        }
        let handling =
            self.tables().listeners.get(&service).map_or_default(|queues| queues.handling);
        incoming.announce(handling);

        let is_for_tag = incoming.is_for_tag;
        let opened = tokio::time::timeout(ANSWER_TIMEOUT, incoming.accept(protocol)).await;
        let opened = match opened {
            Ok(Ok(opened)) => opened,
            Ok(Err(error)) => return debug!(%error, "the caller left before the answer"),
            Err(_) => return debug!("the caller did not take the answer in time"),
        };

        self.counts.accepted.fetch_add(1, Ordering::Relaxed);
        debug!(peer = %peer.fmt_short(), %service, "stream accepted");
        debug!("waiting for the service to take the stream");

        let mut stream = self.register(party, &service, opened, Direction::In);
        stream.is_for_tag = is_for_tag;
        stream.watch_peer(handling);
        if is_late {
            stream.activity().set_late();
        }
        self.enqueue(&service, Some(slot), stream);
    }

    async fn deny(&self, incoming: IncomingStream, reason: Failure) {
        debug!(?reason, "access denied");
        let refusal = refusal_of(&reason);
        let code = match reason {
            Failure::Unattested { .. } => Code::AttestationRejected,
            _ => problem::of_refusal("", refusal).code,
        };
        self.refuse(incoming, None, refusal, code).await;
    }

    async fn refuse(
        &self,
        incoming: IncomingStream,
        caller: Option<NodeId>,
        refusal: Refusal,
        code: Code,
    ) {
        let service = incoming.service.clone();
        let endpoint = incoming.endpoint;
        self.counts.refused.fetch_add(1, Ordering::Relaxed);
        info!(target: "homing::event::stream::refused", ?refusal, %service, "stream refused");
        incoming.refuse(refusal);
        let call = self.begin_record(Direction::In, CallKind::Stream, &service);
        let peer = match caller {
            None => self.agent.query(move |agent| agent.owner_of(endpoint)).await.ok().flatten(),
            known => known,
        };
        self.record_failure(call, peer, &service, code).await;
    }
}

fn refusal_of(failure: &Failure) -> Refusal {
    match failure {
        Failure::NotTrusted { state: TrustState::Expired, .. } => Refusal::TrustExpired,
        Failure::ScopeDenied { .. } | Failure::Unattested { .. } => Refusal::ScopeDenied,
        Failure::Limit { .. } => Refusal::RateLimited,
        Failure::Refused { refusal, .. } => *refusal,
        _ => Refusal::NotTrusted,
    }
}
