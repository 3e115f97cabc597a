//! Encodes and decodes session frames.
//!
//! ```text
//! frame = kind u8 ‖ length u32 ‖ body [length]            big-endian; spec/11-sessions.md
//!   1 open   session [16] ‖ attempt u32 ‖ received u64 ‖ resumes u8
//!   2 data   offset u64 ‖ bytes [1..16384]
//!   3 ack    received u64
//!   4 end    offset u64
//!   5 probe
//!   6 reset  reason u8
//!   7 close
//! ```
//! `received` counts bytes, plus one for the end marker. [`super::Session`] interprets the frames.

use std::fmt;

use super::limits::{BODY_BYTES_MAX, DATA_BYTES_MAX};

/// The magic number and version that a host sends first on every stream.
pub const PREAMBLE: [u8; 5] = *b"HSES\x01";
/// Bytes before the body of a frame.
pub const HEADER_BYTES: usize = 5;
/// The size of the `open` frame that starts each direction.
pub const OPEN_BYTES: usize = HEADER_BYTES + OPEN_BODY_BYTES;
const OPEN_BODY_BYTES: usize = 16 + 4 + 8 + 1;

/// A random session identifier, scoped to one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub [u8; 16]);

/// The sender's state at the start of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Open {
    /// The session that the stream belongs to.
    pub session: SessionId,
    /// The opener's stream counter, starting at 1. The host echoes it.
    pub attempt: u32,
    /// The bytes received so far, plus one for the end marker.
    pub received: u64,
    /// Whether the session was established before, in which case the host must know it.
    pub resumes: bool,
}

/// The reason for a session reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The host does not know the session.
    Unknown,
    /// The host has too many sessions.
    Busy,
    /// The program exited or stopped reading.
    Gone,
    /// The sender detected a protocol violation.
    Protocol,
    /// The host's program exited after sending all its output.
    Finished,
    /// The host could not reach or start its program.
    TargetDown,
    /// A number that this version does not know.
    Other(u8),
}

impl Reason {
    fn number(self) -> u8 {
        match self {
            Reason::Unknown => 1,
            Reason::Busy => 2,
            Reason::Gone => 3,
            Reason::Protocol => 4,
            Reason::Finished => 5,
            Reason::TargetDown => 6,
            Reason::Other(number) => number,
        }
    }

    fn from_number(number: u8) -> Self {
        match number {
            1 => Reason::Unknown,
            2 => Reason::Busy,
            3 => Reason::Gone,
            4 => Reason::Protocol,
            5 => Reason::Finished,
            6 => Reason::TargetDown,
            other => Reason::Other(other),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Unknown => f.write_str("it does not know this session"),
            Reason::Busy => f.write_str("it has too many sessions"),
            Reason::Gone => f.write_str("its program exited or stopped reading"),
            Reason::Finished => f.write_str("its program exited without reading all input"),
            Reason::TargetDown => f.write_str("its program is not running"),
            Reason::Protocol => f.write_str("the two ends disagree about the session"),
            Reason::Other(number) => write!(f, "reason {number}"),
        }
    }
}

/// A session frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The first frame on every stream.
    Open(Open),
    /// Application data.
    Data {
        /// The position of the first byte in the session.
        offset: u64,
        /// The payload, 1 to [`DATA_BYTES_MAX`] bytes.
        bytes: Vec<u8>,
    },
    /// Acknowledges delivered data.
    Ack {
        /// See [`Open::received`].
        received: u64,
    },
    /// Ends the sender's direction.
    End {
        /// The total number of bytes sent.
        offset: u64,
    },
    /// Requests an immediate acknowledgement.
    Probe,
    /// Ends the session early.
    Reset(Reason),
    /// Sent by the opener once both directions have ended and been acknowledged.
    Close,
}

/// A frame that cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame type is unknown.
    #[error("unknown frame {0}")]
    Kind(u8),
    /// The length is invalid for the frame type.
    #[error("invalid length {length} for frame type {kind}")]
    Length {
        /// The frame type.
        kind: u8,
        /// The declared length.
        length: u32,
    },
    /// A field has an invalid value.
    #[error("malformed field in frame type {0}")]
    Field(u8),
}

impl Frame {
    /// Appends the frame's bytes.
    pub fn write(&self, into: &mut Vec<u8>) {
        match self {
            Frame::Open(open) => {
                header(1, OPEN_BODY_BYTES, into);
                into.extend(open.session.0);
                into.extend(open.attempt.to_be_bytes());
                into.extend(open.received.to_be_bytes());
                into.push(u8::from(open.resumes));
            }
            Frame::Data { offset, bytes } => write_data(*offset, [bytes, &[]], into),
            Frame::Ack { received } => number(3, *received, into),
            Frame::End { offset } => number(4, *offset, into),
            Frame::Probe => header(5, 0, into),
            Frame::Reset(reason) => {
                header(6, 1, into);
                into.push(reason.number());
            }
            Frame::Close => header(7, 0, into),
        }
    }
}

/// Writes a data frame from the two slices of a ring buffer.
pub(super) fn write_data(offset: u64, pieces: [&[u8]; 2], into: &mut Vec<u8>) {
    header(2, 8 + pieces[0].len() + pieces[1].len(), into);
    into.extend(offset.to_be_bytes());
    into.extend(pieces[0]);
    into.extend(pieces[1]);
}

fn number(kind: u8, value: u64, into: &mut Vec<u8>) {
    header(kind, 8, into);
    into.extend(value.to_be_bytes());
}

fn header(kind: u8, length: usize, into: &mut Vec<u8>) {
    debug_assert!(length <= BODY_BYTES_MAX, "a frame has at most {BODY_BYTES_MAX} bytes");
    into.push(kind);
    into.extend((length as u32).to_be_bytes());
}

/// An incremental decoder that buffers at most one partial frame.
#[derive(Debug, Default)]
pub struct Frames {
    bytes: Vec<u8>,
    start: usize,
}

impl Frames {
    /// Appends bytes read from the stream.
    pub fn push(&mut self, bytes: &[u8]) {
        self.bytes.drain(..self.start);
        self.start = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next complete frame.
    ///
    /// # Errors
    /// If the frame is invalid, which makes the stream unusable. Lengths are checked up front.
    pub fn poll_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        let rest = &self.bytes[self.start..];
        let Some((header, rest)) = rest.split_first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        let [kind, a, b, c, d] = *header;
        let length = u32::from_be_bytes([a, b, c, d]);
        if !lengths(kind).ok_or(FrameError::Kind(kind))?.contains(&(length as usize)) {
            return Err(FrameError::Length { kind, length });
        }
        let Some(body) = rest.get(..length as usize) else { return Ok(None) };
        let frame = body_of(kind, body).ok_or(FrameError::Field(kind))?;
        self.start += HEADER_BYTES + length as usize;
        Ok(Some(frame))
    }
}

/// Reads the opener's first frame.
///
/// # Errors
/// If it is not a valid `open` frame.
pub fn read_open(bytes: &[u8; OPEN_BYTES]) -> Result<Open, FrameError> {
    let mut frames = Frames::default();
    frames.push(bytes);
    match frames.poll_frame()? {
        Some(Frame::Open(open)) => Ok(open),
        _ => Err(FrameError::Kind(bytes[0])),
    }
}

fn lengths(kind: u8) -> Option<std::ops::RangeInclusive<usize>> {
    match kind {
        1 => Some(OPEN_BODY_BYTES..=OPEN_BODY_BYTES),
        2 => Some(9..=8 + DATA_BYTES_MAX),
        3 | 4 => Some(8..=8),
        5 | 7 => Some(0..=0),
        6 => Some(1..=1),
        _ => None,
    }
}

fn body_of(kind: u8, body: &[u8]) -> Option<Frame> {
    let frame = match kind {
        1 => Frame::Open(open_of(body)?),
        2 => {
            let (offset, bytes) = body.split_first_chunk()?;
            Frame::Data { offset: u64::from_be_bytes(*offset), bytes: bytes.to_vec() }
        }
        3 => Frame::Ack { received: u64::from_be_bytes(body.try_into().ok()?) },
        4 => Frame::End { offset: u64::from_be_bytes(body.try_into().ok()?) },
        5 => Frame::Probe,
        6 => Frame::Reset(Reason::from_number(*body.first()?)),
        _ => Frame::Close,
    };
    Some(frame)
}

fn open_of(body: &[u8]) -> Option<Open> {
    let (session, rest) = body.split_first_chunk()?;
    let (attempt, rest) = rest.split_first_chunk()?;
    let (received, rest) = rest.split_first_chunk()?;
    let resumes = match rest {
        [0] => false,
        [1] => true,
        _ => return None,
    };
    Some(Open {
        session: SessionId(*session),
        attempt: u32::from_be_bytes(*attempt),
        received: u64::from_be_bytes(*received),
        resumes,
    })
}
