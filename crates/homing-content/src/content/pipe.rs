//! A bounded pipe between an async network task and a blocking hashing thread. If one side closes,
//! the other notices on its next read or write.

use std::io::{self, ErrorKind, Read, Write};

use bytes::{Buf, BytesMut};
use tokio::sync::mpsc;

use super::limits::{PIECE_BYTES, PIECES_MAX};

pub(super) fn pipe() -> (mpsc::Sender<BytesMut>, mpsc::Receiver<BytesMut>) {
    mpsc::channel(PIECES_MAX)
}

/// The blocking read end.
pub(super) struct PipeReader {
    pieces: mpsc::Receiver<BytesMut>,
    current: BytesMut,
}

impl PipeReader {
    pub(super) fn new(pieces: mpsc::Receiver<BytesMut>) -> Self {
        Self { pieces, current: BytesMut::new() }
    }

    /// Waits for the end of the stream and returns whether there was extra data.
    pub(super) fn has_more(&mut self) -> bool {
        self.read(&mut [0]).is_ok_and(|read| read > 0)
    }
}

impl Read for PipeReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.pieces.blocking_recv() {
                Some(piece) => self.current = piece,
                None => return Ok(0),
            }
        }
        let read = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..read]);
        Ok(read)
    }
}

/// The blocking write end.
pub(super) struct PipeWriter {
    pieces: mpsc::Sender<BytesMut>,
    current: BytesMut,
}

impl PipeWriter {
    pub(super) fn new(pieces: mpsc::Sender<BytesMut>) -> Self {
        Self { pieces, current: BytesMut::with_capacity(PIECE_BYTES) }
    }
}

impl Write for PipeWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.current.len() + bytes.len() > PIECE_BYTES {
            self.flush()?;
        }
        self.current.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.current.is_empty() {
            return Ok(());
        }
        let full = std::mem::replace(&mut self.current, BytesMut::with_capacity(PIECE_BYTES));
        let sent = self.pieces.blocking_send(full);
        sent.map_err(|_| ErrorKind::BrokenPipe.into())
    }
}
