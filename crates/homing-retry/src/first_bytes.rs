//! What a caller has written before its stream is accepted, and how far that has gone.
//!
//! ```text
//! held ──behind a header──► sent ──accepted──► the stream goes on from there
//!  │                         ├─────no answer──► they may have arrived, and go nowhere else
//!  └─setback─► withheld ◄────┘ refused
//! ```
//! Withheld bytes wait until a host has accepted. Not here: whether a host is fit for early bytes,
//! which the transport knows.

use std::sync::Arc;
use std::task::Waker;

use homing_types::Mono;
use parking_lot::Mutex;

use crate::limits::FIRST_BYTES_MAX;

/// A buffer that the caller fills, and that the opening of its stream sends from.
#[derive(Clone, Default)]
pub struct FirstBytes(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    bytes: Vec<u8>,
    /// How many of them a host may have.
    sent: usize,
    first_sent_at: Option<Mono>,
    is_complete: bool,
    is_withheld: bool,
    sender: Option<Waker>,
}

impl FirstBytes {
    /// Appends as much as fits, and returns how much that is.
    pub fn push(&self, bytes: &[u8]) -> usize {
        let mut state = self.0.lock();
        let count = bytes.len().min(FIRST_BYTES_MAX - state.bytes.len());
        state.bytes.extend_from_slice(&bytes[..count]);
        state.wake_sender();
        count
    }

    /// Notes that the caller's output ends here.
    pub fn end(&self) {
        let mut state = self.0.lock();
        state.is_complete = true;
        state.wake_sender();
    }

    /// Keeps the bytes back until a host has accepted, unless some have gone already.
    pub fn withhold(&self) {
        let mut state = self.0.lock();
        state.is_withheld |= state.sent == 0;
    }

    /// Offers the unsent bytes to `write`, which returns how many it took. `sender` is woken when
    /// there are more. Returns whether the caller's whole output has gone.
    pub fn send(&self, now: Mono, sender: &Waker, mut write: impl FnMut(&[u8]) -> usize) -> bool {
        let state = &mut *self.0.lock();
        state.sender = Some(sender.clone());
        while state.sent < state.bytes.len() {
            let count = if state.is_withheld { 0 } else { write(&state.bytes[state.sent..]) };
            if count == 0 {
                return false;
            }
            state.sent += count;
            state.first_sent_at.get_or_insert(now);
        }
        state.is_complete && state.sent > 0
    }

    /// Notes that the host has said that no program got the bytes.
    pub fn on_refusal(&self) {
        let mut state = self.0.lock();
        state.sent = 0;
        state.first_sent_at = None;
        state.is_withheld = true;
    }

    /// Returns whether a program may have got some of the bytes, so that no other stream may.
    #[must_use]
    pub fn may_have_arrived(&self) -> bool {
        self.0.lock().sent > 0
    }

    /// Returns the bytes that have been sent, if any, and when the first of them was.
    #[must_use]
    pub fn sent(&self) -> Option<(Vec<u8>, Mono)> {
        let state = self.0.lock();
        Some((state.bytes[..state.sent].to_vec(), state.first_sent_at?))
    }

    /// Empties the buffer once the stream is open, and returns what must still be written to it.
    #[must_use]
    pub fn take_unsent(&self) -> Vec<u8> {
        let mut state = std::mem::take(&mut *self.0.lock());
        state.bytes.split_off(state.sent)
    }
}

impl State {
    fn wake_sender(&mut self) {
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }
}

impl std::fmt::Debug for FirstBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FirstBytes").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Call, CallLimit, Recipient, Setback};

    fn send(first: &FirstBytes) -> bool {
        first.send(Mono(1), Waker::noop(), <[u8]>::len)
    }

    #[test]
    fn each_byte_is_either_sent_or_left_for_the_stream() {
        let first = FirstBytes::default();
        first.push(b"early");
        assert!(!send(&first));
        assert_eq!(first.push(&[0; FIRST_BYTES_MAX]), FIRST_BYTES_MAX - 5);
        assert_eq!(first.sent(), Some((b"early".to_vec(), Mono(1))));
        assert_eq!(first.take_unsent(), [0; FIRST_BYTES_MAX - 5]);
    }

    #[test]
    fn only_a_refusal_frees_sent_bytes_for_another_stream() {
        let first = FirstBytes::default();
        first.push(b"early");
        first.end();
        assert!(send(&first));
        first.withhold();
        assert!(first.may_have_arrived());
        first.on_refusal();
        assert!(!send(&first) && !first.may_have_arrived());
        assert_eq!(first.take_unsent(), b"early");
    }

    #[test]
    fn nothing_goes_early_after_a_setback_or_to_a_tag() {
        let mut call = Call::new(CallLimit::PATIENT);
        let first = call.send_early();
        first.push(b"early");
        call.attempt(Mono(0)).on_setback(Mono(1), Setback::Busy);
        assert!(!send(&first) && !first.may_have_arrived());
        call.set_recipient(Recipient::AnyMember);
        assert!(call.attempt(Mono(2)).first_bytes().is_none());
    }
}
