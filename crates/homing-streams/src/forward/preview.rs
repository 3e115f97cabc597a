//! Copies a client's first bytes for the stream that is being opened, but leaves them in the socket.
//!
//! If no stream opens, the command can thus take over a socket from which nothing has been read.

use std::io;

use homing_retry::{FIRST_BYTES_MAX, FirstBytes};
use rustix::buffer::spare_capacity;
use rustix::net::{RecvFlags, recv, sockopt};

use crate::local::Local;

/// The part of a socket's input that has been copied.
pub(super) struct Preview {
    first: FirstBytes,
    copied: usize,
    /// The copied bytes while they may be a request for the gateway, which must not go early.
    held: Option<Vec<u8>>,
    /// A socket reports a reset only once, and a clean end after that.
    error: Option<io::Error>,
}

impl Preview {
    pub(super) fn new(first: FirstBytes) -> Self {
        Self { first, copied: 0, held: Some(Vec::new()), error: None }
    }

    /// Copies the input as it arrives, until this is cancelled. It may be sent once it `is_plain`.
    pub(super) async fn follow(&mut self, local: &Local, is_plain: impl Fn(&[u8]) -> bool) -> ! {
        self.error = self.copy_all(local, is_plain).await.err();
        std::future::pending().await
    }

    /// Returns whether the socket may be given to another stream.
    pub(super) fn is_intact(&self) -> bool {
        self.error.is_none() && !self.first.may_have_arrived()
    }

    /// Returns whether the input has turned out to be plain bytes, some of which may have gone.
    pub(super) fn is_plain(&self) -> bool {
        self.held.is_none()
    }

    /// Takes the copied bytes out of the socket, and returns those that have not been sent.
    pub(super) fn finish(self, local: &Local) -> io::Result<Vec<u8>> {
        // Carrying finds a reset again, and first sends what came before it.
        self.error.filter(|_| !local.is_reset()).map_or(Ok(()), Err)?;
        let mut discarded = vec![0; self.copied];
        while !discarded.is_empty() {
            let (count, _) = recv(local, &mut discarded[..], RecvFlags::empty())?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            discarded.truncate(discarded.len() - count);
        }
        Ok(self.held.unwrap_or_else(|| self.first.take_unsent()))
    }

    async fn copy_all(
        &mut self,
        local: &Local,
        is_plain: impl Fn(&[u8]) -> bool,
    ) -> io::Result<()> {
        // The runtime learns only in its next turn that a new socket is readable.
        self.copy(local, &is_plain)?;
        while self.copied < FIRST_BYTES_MAX {
            let is_closed = local.readable().await?.is_read_closed();
            local.inspect_input(|| self.copy(local, &is_plain))?;
            if is_closed && self.copied < FIRST_BYTES_MAX {
                sockopt::socket_error(local)??;
                if self.held.is_none() {
                    self.first.end();
                }
                break;
            }
        }
        Ok(())
    }

    /// Copies what is new, and returns whether that was all of the input so far.
    fn copy(&mut self, local: &Local, is_plain: impl Fn(&[u8]) -> bool) -> io::Result<bool> {
        let mut input = Vec::with_capacity(FIRST_BYTES_MAX);
        match recv(local, spare_capacity(&mut input), RecvFlags::PEEK) {
            Ok(_) | Err(rustix::io::Errno::AGAIN) => {}
            Err(error) => return Err(error.into()),
        }
        if self.held.is_none() {
            self.copied += self.first.push(input.get(self.copied..).unwrap_or_default());
        } else if is_plain(&input) {
            self.held = None;
            self.copied = self.first.push(&input);
        } else {
            self.copied = input.len();
            self.held = Some(input);
        }
        Ok(self.copied < FIRST_BYTES_MAX)
    }
}
