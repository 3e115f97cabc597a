//! Opens application streams, with one pooled connection for each peer endpoint.
//!
//! A stream waits for the connection, for room on it and for the host's answer. Each wait is reviewed
//! every 5 s, and goes on while the peer is only busy and the caller has patience. The caller's first
//! bytes are sent during the last wait, if [`crate::early`] allows that.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use homing_core::io::{DialTarget, Door};
use homing_core::message::Refusal;
use homing_os::clock;
use homing_retry::FirstBytes;
use homing_types::{InstanceId, Mono};
use iroh::endpoint::{Connection, ConnectionError, RecvStream, SendStream};
use tokio::time::timeout;
use tracing::debug;

use crate::accept::CLOSE_NOT_ADMITTED;
use crate::activity::acknowledgements;
use crate::doors::instance_of;
use crate::early::EarlyWindow;
use crate::pool::Slot;
use crate::reset::ResetCause;
use crate::shared::Shared;
use crate::stream::{
    Acceptance, Header, OpenedStream, StreamError, read_frame, read_reply, write_frame,
};
use crate::types::ALPN_STREAM;
use crate::{dial, in_use, lifetime, limits, own, path, sharing, spans, streams};

/// Opens a stream; see [`crate::Transport::open_stream_within`].
pub(crate) async fn open(
    shared: &Arc<Shared>,
    target: &DialTarget,
    header: &Header,
    first: Option<&FirstBytes>,
    patience: Duration,
) -> Result<(OpenedStream, Acceptance), StreamError> {
    let DialTarget::Endpoint { endpoint, .. } = target else { return Err(StreamError::NoAddress) };
    let lease = shared.streams.lease(*endpoint);
    let began = clock::since_boot();
    let opening = Opening { shared, target, endpoint: *endpoint, header, first, began, patience };
    tokio::select! {
        biased;
        // Fail early, so that the caller has time to try the peer's new instance.
        () = lease.slot.gone.notified() => {
            Err(StreamError::Unreachable("it stopped or was restarted".into()))
        }
        opened = opening.run(&lease.slot) => opened,
    }
}

/// One stream that is being opened.
struct Opening<'a> {
    shared: &'a Arc<Shared>,
    target: &'a DialTarget,
    endpoint: InstanceId,
    header: &'a Header,
    first: Option<&'a FirstBytes>,
    began: Mono,
    patience: Duration,
}

impl Opening<'_> {
    async fn run(&self, slot: &Slot) -> Result<(OpenedStream, Acceptance), StreamError> {
        if let Some(doubted) = slot.connection().filter(|it| self.shared.streams.is_doubted(it)) {
            Box::pin(lifetime::confirm_or_retire(self.shared, &doubted)).await;
        }
        let (connection, pooled) = self.connection(slot).await?;
        let may_repeat = || !self.first.is_some_and(FirstBytes::may_have_arrived);
        let is_replaced = || !slot.holds(&connection);
        match self.send_header(slot, &connection).await {
            Err(StreamError::Broken(reason)) if pooled && is_replaced() && may_repeat() => {
                debug!(error = reason, "a pooled connection was replaced");
                let (fresh, _) = self.connection(slot).await?;
                self.send_header(slot, &fresh).await
            }
            answer => answer,
        }
    }

    /// Returns the connection to the host, and whether it was already there.
    async fn connection(&self, slot: &Slot) -> Result<(Connection, bool), StreamError> {
        debug!("waiting for a connection to the host");
        // A lock wakes one stream at a time, so a crowd would queue long after the connection is there.
        let _turn = tokio::select! {
            biased;
            connection = slot.until_connected() => return Ok((connection, true)),
            turn = slot.dialling.lock() => turn,
        };
        if let Some(connection) = slot.connection() {
            return Ok((connection, true));
        }
        let link = sharing::join_link(self.shared, self.endpoint);
        let was_there = link.is_some();
        let (connection, connected_at) = if let Some(link) = link {
            (link.connection, link.connected_at)
        } else {
            // Most streams never dial, and should not carry the state of a handshake.
            let connection = Box::pin(self.dial()).await?;
            streams::register(self.shared, &connection);
            (connection, clock::since_boot())
        };
        *slot.early.lock() = EarlyWindow::after_handshake(connected_at, in_use::rtt(&connection));
        slot.fill(&connection);
        Ok((connection, was_there))
    }

    async fn dial(&self) -> Result<Connection, StreamError> {
        let DialTarget::Endpoint { endpoint, relays, direct, .. } = self.target else {
            return Err(StreamError::NoAddress);
        };
        if *endpoint == instance_of(self.shared.doors.main_id) {
            return Box::pin(own::connect(self.shared)).await;
        }
        let mut handshake =
            pin!(dial::reach(self.shared, *endpoint, Door::Main, relays, direct, ALPN_STREAM));
        let period = limits::STREAM_CONNECT_TIMEOUT;
        loop {
            if let Ok(reached) = timeout(period / 5, &mut handshake).await {
                return Ok(reached?.0);
            }
            let acknowledged = self.prompt_acknowledgements();
            if let Ok(reached) = timeout(period * 4 / 5, &mut handshake).await {
                return Ok(reached?.0);
            }

            // The call is then made again, with whatever the core has learnt about the peer since.
            if !self.has_time() || !self.is_busy(acknowledged) {
                return Err(StreamError::Unreachable(self.no_answer()));
            }
        }
    }

    async fn send_header(
        &self,
        slot: &Slot,
        connection: &Connection,
    ) -> Result<(OpenedStream, Acceptance), StreamError> {
        debug!("waiting for room on the connection");
        // At the peer's stream limit, this waits for other streams to end.
        let room = pin!(connection.open_bi());
        let opened = self.wait(connection, limits::STREAM_PLACE_TIMEOUT, room).await?;
        let opened = opened.ok_or(StreamError::Refused(Refusal::RateLimited))?;
        let (send, recv) = opened.map_err(|e| StreamError::Broken(e.to_string()))?;
        sharing::on_stream(self.shared, connection, &send, &self.header.service);
        debug!(
            stream = spans::stream_id(connection, send.id().into()),
            "waiting for the host to accept"
        );
        let asked = pin!(self.ask(slot, connection, send, recv));
        match self.wait(connection, limits::STREAM_REPLY_TIMEOUT, asked).await? {
            Some(Err(StreamError::Broken(reason))) => {
                let reason = connection.close_reason().map_or(reason, |r| r.to_string());
                Err(StreamError::Broken(reason))
            }
            Some(answer) => answer,
            None => Err(StreamError::Broken(self.no_answer())),
        }
    }

    /// Writes the header and the first bytes, and reads the answer.
    async fn ask(
        &self,
        slot: &Slot,
        connection: &Connection,
        mut send: SendStream,
        mut recv: RecvStream,
    ) -> Result<(OpenedStream, Acceptance), StreamError> {
        let mut sender = EarlySender { send: &mut send, first: None, is_accepted: false };
        write_frame(sender.send, &homing_types::cbor::encode(self.header)).await?;
        let asked = clock::since_boot();
        let may_send = slot.early.lock().on_header(asked, || in_use::rtt(connection));
        sender.first = self.first.filter(|_| may_send);
        let frame = tokio::select! {
            biased;
            frame = read_frame(&mut recv) => frame,
            never = sender.run() => match never {},
        };
        let acceptance = match frame.and_then(|frame| read_reply(&frame)) {
            Ok(acceptance) => acceptance,
            Err(error) => {
                if is_refusal(&error, connection) {
                    slot.early.lock().on_answer(asked, Duration::ZERO);
                    sender.on_refusal();
                }
                return Err(error);
            }
        };
        slot.early.lock().on_answer(asked, acceptance.promise);
        sender.on_acceptance();
        let protocol = acceptance.protocol;
        Ok((OpenedStream { send, recv, protocol, connection: connection.clone() }, acceptance))
    }

    /// Waits for `step`, or returns `None` when the caller's patience ends. It fails if the
    /// peer acknowledges nothing for a whole `period`, but leaves the connection open for its other
    /// streams.
    async fn wait<F: Future>(
        &self,
        connection: &Connection,
        period: Duration,
        mut step: Pin<&mut F>,
    ) -> Result<Option<F::Output>, StreamError> {
        loop {
            let before = acknowledgements(connection);
            if let Ok(output) = timeout(period / 5, &mut step).await {
                return Ok(Some(output));
            }
            let acknowledged = self.prompt_acknowledgements();
            self.shared.windows.ping(connection);
            if let Ok(output) = timeout(period * 4 / 5, &mut step).await {
                return Ok(Some(output));
            }
            if acknowledgements(connection) == before && !self.is_busy(acknowledged) {
                // In an outage, a new connection would fail too.
                if self.is_linked() || !self.has_time() {
                    lifetime::retire(self.shared, connection, "it has not answered a stream");
                }
                return Err(StreamError::Broken(self.no_answer()));
            }
            if !self.has_time() {
                return Ok(None);
            }
        }
    }

    /// Returns whether the peer is overloaded, given an earlier [`Self::prompt_acknowledgements`]. Its
    /// link then lags too. If it is dead, the core closes that link.
    fn is_busy(&self, acknowledged: u64) -> bool {
        self.is_linked() && self.prompt_acknowledgements() <= acknowledged
    }

    /// Counts the acknowledgements on those links with the endpoint that do not lag.
    fn prompt_acknowledgements(&self) -> u64 {
        let is_prompt = |link: &&Connection| {
            path::view(link, self.shared).is_some_and(|view| view.rtt < limits::RTT_LAGGING)
        };
        let links = self.shared.links.connections_with(self.endpoint);
        links.iter().filter(is_prompt).map(acknowledgements).sum()
    }

    fn is_linked(&self) -> bool {
        !self.shared.links_with_either_door(self.endpoint).is_empty()
    }

    fn has_time(&self) -> bool {
        clock::since_boot().since(self.began) < self.patience
    }

    fn no_answer(&self) -> String {
        format!("no answer within {} s", clock::since_boot().since(self.began).as_secs())
    }
}

/// Sends the first bytes of a stream that has no answer yet.
struct EarlySender<'a> {
    send: &'a mut SendStream,
    first: Option<&'a FirstBytes>,
    is_accepted: bool,
}

impl EarlySender<'_> {
    /// Sends the bytes as they come. If the host stops them, its answer says why.
    async fn run(&mut self) -> ! {
        poll_fn(|cx| {
            let Some(first) = self.first else { return Poll::Pending };
            let is_complete = first.send(clock::since_boot(), cx.waker(), |bytes| {
                match SendStream::poll_write(Pin::new(&mut *self.send), cx, bytes) {
                    Poll::Ready(Ok(count)) => count,
                    Poll::Ready(Err(_)) | Poll::Pending => 0,
                }
            });
            if is_complete {
                self.send.finish().ok();
            }
            Poll::Pending
        })
        .await
    }

    fn on_acceptance(mut self) {
        self.is_accepted = true;
    }

    fn on_refusal(self) {
        if let Some(first) = self.first {
            first.on_refusal();
        }
    }
}

impl Drop for EarlySender<'_> {
    /// Resets a stream that is given up. QUIC would finish it, and the service would take its first
    /// bytes, or none, for the whole input.
    fn drop(&mut self) {
        if !self.is_accepted {
            self.send.reset(ResetCause::Aborted.code()).ok();
        }
    }
}

/// Returns whether the host has said that the stream reached no program.
fn is_refusal(error: &StreamError, connection: &Connection) -> bool {
    use ResetCause::{Busy, StartFailed, TargetDown};
    match error {
        StreamError::Refused(_) | StreamError::Draining | StreamError::Restarting => true,
        StreamError::Reset(cause) => matches!(cause, Busy | StartFailed | TargetDown),
        _ => matches!(
            connection.close_reason(),
            Some(ConnectionError::ApplicationClosed(close)) if close.error_code == CLOSE_NOT_ADMITTED
        ),
    }
}
