//! Opens connections to a target no faster than it and the daemon's descriptors allow.
//!
//! ```text
//! a place among the connections ──► the turn ──► room in the listen queue ──► connect
//! ```
//! The kernel drops a handshake that finds the listen queue full, and repeats it only after seconds.
//! Simultaneous handshakes can even be reset after they have succeeded. So they begin one at a time.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::poll_immediate;
use homing_home::descriptors;
use homing_os::clock;
use homing_streams::local::Local;
use homing_streams::streams::Stream;
use homing_types::{Mono, NodeId};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::address::TargetAddress;
use super::limits::{
    BUSY_PAUSE, CONNECTIONS_MAX, DESCRIPTORS_RESERVED_MIN, HANDSHAKE_SPACING, NEAR_HANDSHAKE_MAX,
    NEAR_HANDSHAKE_TIMEOUT, NEAR_STANDSTILL_MAX, STANDSTILL_MAX,
};
use super::places::{Place, Places};
use super::probe::Upstream;

/// Whom a connection is for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Applicant {
    peer: NodeId,
    /// Whether it waits for a server that is being redeployed.
    is_patient: bool,
}

impl Applicant {
    /// Stands for the caller of a stream. One that has called a tag is better served by a replica.
    pub(super) fn of(stream: &Stream) -> Self {
        Self { peer: stream.peer(), is_patient: !stream.is_for_tag() }
    }

    /// Stands for this agent's own check, which is about the present.
    pub(super) fn checking(me: NodeId) -> Self {
        Self { peer: me, is_patient: false }
    }
}

/// The queue in front of one target.
#[derive(Debug)]
pub(super) struct Admission {
    upstream: Upstream,
    connections: Places,
    turn: Places,
    /// Since when the target has been busy without taking a connection.
    busy_since: Mutex<Option<Mono>>,
    is_near: AtomicBool,
    lacks_descriptors: AtomicBool,
}

/// Returns how many connections a target may have. They leave an eighth of the descriptors.
pub(super) fn connections_max() -> usize {
    let files = descriptors::limit();
    files.saturating_sub(DESCRIPTORS_RESERVED_MIN.max(files / 8)).clamp(1, CONNECTIONS_MAX)
}

impl Admission {
    pub(super) fn new(upstream: Upstream, connections: Places) -> Self {
        Self {
            upstream,
            connections,
            turn: Places::new(1),
            busy_since: Mutex::default(),
            is_near: AtomicBool::new(false),
            lacks_descriptors: AtomicBool::new(false),
        }
    }

    /// Returns whether a call waits for another connection to close.
    pub(super) fn is_crowded(&self) -> bool {
        self.connections.is_crowded() || self.lacks_descriptors.load(Relaxed)
    }

    /// Connects once there is room. The connection counts until its place is dropped.
    pub(super) async fn connect(&self, applicant: Applicant) -> io::Result<(Local, Place)> {
        loop {
            match self.connect_in_turn(applicant.peer).await {
                Err(error)
                    if applicant.is_patient && self.upstream.await_successor(&error).await =>
                {
                    // A listener may show itself just before it takes connections.
                    sleep(BUSY_PAUSE.first).await;
                }
                connected => return connected,
            }
        }
    }

    async fn connect_in_turn(&self, peer: NodeId) -> io::Result<(Local, Place)> {
        let overrun = || io::Error::other("too many connections are waiting for the target");
        let place = self.connections.take(peer).await.ok_or_else(overrun)?;
        let mut turn = None;
        let mut pause = BUSY_PAUSE.first;
        loop {
            if turn.is_none() {
                turn = Some(self.turn.take(peer).await.ok_or_else(overrun)?);
            }
            if let Some(local) = self.attempt(&mut turn).await? {
                return Ok((local, place));
            }
            sleep(pause).await;
            pause = BUSY_PAUSE.after(pause);
        }
    }

    /// Returns `None` if there is no room yet. Passes the turn on once a handshake is under way.
    async fn attempt(&self, turn: &mut Option<Place>) -> io::Result<Option<Local>> {
        let is_full = self.upstream.address.is_backlog_full();
        if is_full == Some(true) && self.note_busy() {
            return Ok(None);
        }

        // Where the kernel cannot be asked about the queue, a slow handshake with a target that has
        // answered quickly before is the sign that it is full.
        let began = clock::awake_since_boot();
        let standstill = self.busy_since.lock().map_or(Duration::ZERO, |since| began.since(since));
        let is_prompt =
            is_full.is_none() && self.is_near.load(Relaxed) && standstill < NEAR_STANDSTILL_MAX;

        let mut connecting = pin!(self.upstream.connect());
        // On this machine, the connection is in the listen queue when the system call returns.
        let early = match is_full {
            Some(_) => poll_immediate(&mut connecting).await,
            None if is_prompt => timeout(NEAR_HANDSHAKE_TIMEOUT, &mut connecting).await.ok(),
            None => timeout(HANDSHAKE_SPACING, &mut connecting).await.ok(),
        };
        let connected = match early {
            Some(connected) => connected,
            // The kernel would repeat the handshakes of all waiting calls in waves, seconds apart.
            None if is_prompt && self.turn.is_crowded() && self.note_busy() => return Ok(None),
            None => {
                *turn = None;
                connecting.await
            }
        };

        // A lack of descriptors is this daemon's problem and not the target's, so the call waits.
        let lacks_descriptors = connected.as_ref().is_err_and(descriptors::is_exhaustion);
        self.lacks_descriptors.store(lacks_descriptors, Relaxed);
        match connected {
            Ok(local) => {
                *self.busy_since.lock() = None;
                let took = clock::awake_since_boot().since(began);
                // A program is asked for each connection, and must not be asked twice.
                let is_tcp = matches!(self.upstream.address, TargetAddress::Tcp { .. });
                self.is_near.fetch_or(is_tcp && took <= NEAR_HANDSHAKE_MAX, Relaxed);
                Ok(Some(local))
            }
            Err(_) if lacks_descriptors => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && self.note_busy() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Notes that the target has no room, and returns whether it is still worth waiting for.
    fn note_busy(&self) -> bool {
        let now = clock::awake_since_boot();
        now.since(*self.busy_since.lock().get_or_insert(now)) < STANDSTILL_MAX
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::future::try_join_all;
    use tokio::net::{TcpSocket, UnixSocket};

    use super::*;

    /// Connects many times at once to a server that accepts only once its queue is full.
    async fn burst(address: TargetAddress, accept: impl AsyncFn()) {
        let admission = Admission::new(Upstream::new(address), Places::new(100));
        let calls = try_join_all((0..50).map(|_| admission.connect_in_turn(NodeId([1; 32]))));
        let server = async {
            while admission.busy_since.lock().is_none() {
                sleep(BUSY_PAUSE.first).await;
            }
            for _ in 0..50 {
                accept().await;
            }
            Ok(())
        };
        tokio::try_join!(calls, server).unwrap();
    }

    #[tokio::test]
    async fn a_burst_waits_for_room_in_a_short_listen_queue() {
        let dir = tempfile::tempdir().unwrap();
        let path = Arc::new(dir.path().join("s"));
        let socket = UnixSocket::new_stream().unwrap();
        socket.bind(&*path).unwrap();
        let server = socket.listen(1).unwrap();
        burst(TargetAddress::Unix { path }, async || drop(server.accept().await)).await;

        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let server = socket.listen(1).unwrap();
        let port = server.local_addr().unwrap().port();
        let address = TargetAddress::Tcp { host: "localhost".into(), port };
        burst(address, async || drop(server.accept().await)).await;
    }
}
