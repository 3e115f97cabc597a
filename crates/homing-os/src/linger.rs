//! Decides how long a reset waits for the bytes that were written before it.
//!
//! A reset discards what is queued, in TCP as in QUIC. So it is held back while those bytes move.
//! Input is discarded meanwhile, because a program that is blocked writing would never read them.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use homing_types::backoff::Backoff;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep, timeout};

use crate::{boxed, sockets};

/// The pauses between checks.
const PAUSE: Backoff = Backoff::from_millis(1, 100);
/// How long the reader may take nothing.
const STALL_MAX: Duration = Duration::from_secs(60);
/// The same for one that writes [`FLOOD_BYTES`] meanwhile, and so needs to hear of the failure.
const FLOOD_STALL_MAX: Duration = Duration::from_secs(2);
/// The discarded input from which a program counts as uploading.
pub const FLOOD_BYTES: u64 = 1 << 20;
/// The time that a reader gets if its progress is unknown.
pub const GRACE: Duration = Duration::from_millis(100);
/// How much input is discarded with one read.
pub const DISCARD_BYTES: usize = 64 << 10;

/// The wait for one reader.
#[derive(Debug)]
pub struct Linger {
    timer: Pin<Box<Sleep>>,
    pause: Duration,
    /// The time since the reader's position has changed.
    stalled: Duration,
    position: Option<u64>,
    /// The bytes that had been discarded by then.
    discarded: u64,
}

impl Linger {
    /// Begins the wait.
    #[must_use]
    pub fn start() -> Self {
        Self {
            timer: Box::pin(sleep(PAUSE.first)),
            pause: PAUSE.first,
            stalled: Duration::ZERO,
            position: None,
            discarded: 0,
        }
    }

    /// Waits until the next check is due. Cancel-safe.
    pub async fn tick(&mut self) {
        self.timer.as_mut().await;
        self.stalled += self.pause;
        self.pause = PAUSE.after(self.pause);
        self.timer.set(sleep(self.pause));
    }

    /// Returns whether to give up. `position` is any number that changes when the reader advances,
    /// and `discarded` counts the bytes that it has written.
    pub fn is_over(&mut self, position: u64, discarded: u64) -> bool {
        if self.position.replace(position) != Some(position) {
            self.stalled = Duration::ZERO;
            self.discarded = discarded;
        }
        let is_flooded = discarded - self.discarded >= FLOOD_BYTES;
        self.stalled >= if is_flooded { FLOOD_STALL_MAX } else { STALL_MAX }
    }
}

/// Waits until the other end of a socket has acknowledged all that was written to it.
#[boxed]
pub async fn deliver(socket: &mut TcpStream) {
    let mut linger = Linger::start();
    let mut buffer = vec![0; DISCARD_BYTES];
    let mut discarded = 0;
    let mut has_input = true;

    loop {
        tokio::select! {
            biased;
            () = linger.tick() => {}
            read = socket.read(&mut buffer), if has_input => {
                let count = read.unwrap_or(0);
                has_input = count > 0;
                discarded += count as u64;
                continue;
            }
        }

        // A socket that has been reset has no peer.
        let Ok(remote) = socket.peer_addr() else { return };
        match socket.local_addr().ok().and_then(|local| sockets::unacknowledged(local, remote)) {
            Some(0) if discarded == 0 => return,
            // Many clients stop at a failed write, and never read the answer that has arrived.
            Some(0) | None => return give_grace(socket).await,
            Some(left) if linger.is_over(left.into(), discarded) => return,
            Some(_) => {}
        }
    }
}

/// Discards a program's input for [`GRACE`], so that it can read what it has been sent.
#[boxed]
pub async fn give_grace(input: &mut (dyn AsyncRead + Send + Unpin + 'static)) {
    let discarding = async {
        let mut buffer = vec![0; DISCARD_BYTES];
        while let Ok(1..) = input.read(&mut buffer).await {}
        std::future::pending::<()>().await;
    };
    timeout(GRACE, discarding).await.ok();
}

/// Returns whether the first error of a TCP socket shows that its input had ended before the reset.
///
/// Otherwise the end of file that follows is false, because a socket reports a reset only once.
#[must_use]
pub fn follows_end(error: &io::Error) -> bool {
    cfg!(target_os = "linux") && error.kind() == io::ErrorKind::BrokenPipe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reader_is_given_up_only_when_it_stands_still() {
        let mut linger = Linger::start();
        assert!(!linger.is_over(0, 0));
        linger.stalled = FLOOD_STALL_MAX;
        assert!(!linger.is_over(0, FLOOD_BYTES - 1));
        assert!(linger.is_over(0, FLOOD_BYTES));
        linger.stalled = STALL_MAX;
        assert!(linger.is_over(0, 0));
        assert!(!linger.is_over(1, FLOOD_BYTES));
    }
}
