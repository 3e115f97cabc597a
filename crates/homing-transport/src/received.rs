//! The result of reading a stream, whichever way its bytes came.

use bytes::BytesMut;

/// The result of a read.
pub enum Received {
    /// This many bytes came from QUIC; none at the end of the stream.
    Quic(usize),
    /// These bytes came from the TCP lane or from stripes.
    Lane(BytesMut),
}

impl Received {
    pub(crate) fn count(&self) -> usize {
        match self {
            Self::Quic(count) => *count,
            Self::Lane(bytes) => bytes.len(),
        }
    }
}
