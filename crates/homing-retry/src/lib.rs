//! Decides how long a call waits, and what is tried again and where. It does no I/O.
//!
//! ```text
//!          ┌── busy: go on ──┐
//!          ▼                 │
//! ──► attempt at one peer ───┴──► stream ──► request ──► response
//!       ▲       │ failed or slow                │ lost
//!       ├───────┤ another member                │
//!       ├───────┘ a new round, for a successor  │
//!       └───────────────────────────────────────┘ if sending it again is harmless
//! ```
//! One [`Call`] goes from the gateway through the dialer and back, so they share one deadline and
//! one list of members to avoid. See `docs/design/calls.md`. Not here: which member is best.

mod attempt;
mod call;
pub mod call_limit;
mod first_bytes;
mod judge;
mod limits;
#[cfg(test)]
mod tests;

pub use attempt::{Attempt, Setback};
pub use call::{Call, Fate, Loss, Recipient, Verdict};
pub use call_limit::CallLimit;
pub use first_bytes::FirstBytes;
pub use judge::{Cause, Evidence, Judgement, judge};
pub use limits::{FIRST_BYTES_MAX, SILENCE_MIN, SUCCESSOR_WAIT_MAX, TAG_WAIT_MAX};
