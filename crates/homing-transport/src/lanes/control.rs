//! The task that accompanies a lane: exchanges its frames on QUIC, and watches its TCP connection.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use iroh::endpoint::{RecvStream, SendStream};
use rustix::net::{RecvFlags, Shutdown, recv, shutdown};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::Stopped;
use super::flow::{Flow, Turn};
use super::limits::{REASON_TIMEOUT, TICK};
use super::reasons::Fallback;
use super::switch::{Lane, Phase, Switch};
use super::wire::{FRAME_BYTES, Kind};
use crate::choice::lane::{Arrivals, Verdict};

/// A stream's lane, which ends when this is dropped.
pub(super) struct Control(Arc<Switch>);

impl Control {
    /// Gives a stream a lane, unless it has one. This must come before the peer can write to it.
    pub(super) fn attach(switch: &Arc<Switch>, flow: Flow) -> Option<Self> {
        let state = &mut *switch.state.lock();
        if state.lane.is_some() || state.lost_input || state.lost_output {
            return None;
        }
        state.lane = Some(Box::new(Lane { flow, socket: None }));
        state.enter(state.phase);
        Some(Self(switch.clone()))
    }

    /// Runs the lane to its end, and returns whether TCP failed to connect or to deliver.
    /// `judge` gets each sample.
    pub(super) async fn run(
        self,
        (mut send, mut recv): (SendStream, RecvStream),
        connecting: impl Future<Output = Option<TcpStream>>,
        stopped: Stopped,
        stall_max: Duration,
        judge: impl FnMut(Arrivals) -> Verdict,
    ) -> bool {
        let watch_stream = async {
            if !matches!(stopped.await, Ok(None)) {
                // QUIC tells the writer why.
                self.change(|lane| lane.flow.abandon());
            }
            pending().await
        };

        let read_frames = async {
            self.read_frames(&mut recv).await;
            let is_whole = self.change(|lane| {
                lane.flow.end();
                lane.flow.is_read() && lane.flow.turn() == Turn::Quic
            });
            if !is_whole {
                sleep(REASON_TIMEOUT).await;
            }
        };

        tokio::select! {
            biased;
            () = watch_stream => {}
            () = self.watch_tcp(connecting, stall_max, judge) => {}
            () = read_frames => {}
            // This comes last, so that it sees what the others have changed.
            () = self.write_frames(&mut send) => {}
        }

        let (has_failed, socket) = self.change(|Lane { flow, socket }| {
            (flow.has_failed || (socket.is_none() && !flow.uses_tcp()), socket.take())
        });
        drop(self);

        // The peer would take an early end of TCP for a failure.
        if socket.is_some() && send.finish().is_ok() {
            timeout(REASON_TIMEOUT, send.stopped()).await.ok();
        }

        has_failed
    }

    fn change<T>(&self, change: impl FnOnce(&mut Lane) -> T) -> T {
        let state = &mut *self.0.state.lock();
        state.wake();
        change(state.lane.as_mut().expect("the lane lasts as long as its control"))
    }

    /// Handles frames until the peer ends the lane or breaks the protocol.
    async fn read_frames(&self, recv: &mut RecvStream) -> Option<()> {
        loop {
            let mut frame = [0; FRAME_BYTES];
            recv.read_exact(&mut frame).await.ok()?;
            let (kind, number) = Kind::parse(frame)?;
            let mut data = vec![0; kind.data_bytes(number)?];
            recv.read_exact(&mut data).await.ok()?;
            self.change(|lane| lane.flow.on_frame(kind, number, &data)).ok()?;
        }
    }

    async fn write_frames(&self, send: &mut SendStream) {
        while let Some(frames) = poll_fn(|cx| self.poll_frames(cx)).await {
            // A peer that is done stops reading, but its own last frames still count.
            send.write_all(&frames).await.ok();
        }
    }

    /// Keeps TCP supplied, and returns the next frames, or `None` once the lane is over.
    fn poll_frames(&self, cx: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        let state = &mut *self.0.state.lock();
        if let Some(lane) = &mut state.lane
            && let Some(reason) = lane.flow.fallback.take()
        {
            debug!(%reason, "falling back to QUIC");
            // What TCP still holds would compete with the same bytes on QUIC.
            if let (Fallback::Stalled | Fallback::Slow, Some(socket)) = (reason, &lane.socket) {
                // With `Both`, macOS skips the output if the input has ended.
                shutdown(socket, Shutdown::Write).ok();
                shutdown(socket, Shutdown::Read).ok();
            }
        }
        let lane = state.lane.as_mut().filter(|_| state.phase != Phase::Reset);
        let Some(lane) = lane.filter(|lane| !lane.flow.is_done()) else { return Poll::Ready(None) };
        while !lane.flush()
            && lane.tcp().is_some_and(|s| matches!(s.poll_write_ready(cx), Poll::Ready(Ok(()))))
        {
        }
        let frames = lane.flow.frames();
        state.control.set(cx);
        if frames.is_empty() { Poll::Pending } else { Poll::Ready(Some(frames)) }
    }

    async fn watch_tcp(
        &self,
        connecting: impl Future<Output = Option<TcpStream>>,
        stall_max: Duration,
        mut judge: impl FnMut(Arrivals) -> Verdict,
    ) {
        self.on_connected(connecting.await);
        let mut allowance = Duration::ZERO;
        loop {
            sleep(TICK).await;
            let arrivals = self.change(|lane| {
                let has_input = lane.tcp().is_some_and(has_input);
                let arrivals = lane.flow.tick(has_input, stall_max + allowance);
                lane.flow.uses_tcp().then_some(arrivals)
            });
            let verdict = arrivals.map(&mut judge);
            allowance = if let Some(Verdict::Bear(time)) = verdict { time } else { Duration::ZERO };
            if verdict == Some(Verdict::Leave) {
                self.change(|lane| lane.flow.leave_tcp(Fallback::Slow));
            }
        }
    }

    fn on_connected(&self, socket: Option<TcpStream>) {
        let state = &mut *self.0.state.lock();
        let lane = state.lane.as_mut().expect("the lane lasts as long as its control");
        if socket.is_some() {
            debug!("moving to a TCP lane");
            lane.flow.start(state.quic_sent);
        } else {
            lane.flow.leave_tcp(Fallback::Unconnected);
        }
        lane.socket = socket;
        state.wake();
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        let state = &mut *self.0.state.lock();
        if let Some(mut lane) = state.lane.take() {
            lane.flow.end();
            state.lost_input |= !lane.flow.is_read();
            state.lost_output |= lane.flow.turn() != Turn::Quic;
        }
        state.wake();
    }
}

fn has_input(socket: &TcpStream) -> bool {
    recv(socket, &mut [0_u8; 1], RecvFlags::PEEK).is_ok_and(|(read, _)| read > 0)
}
