//! Knows whether each service works, and keeps what its server has written.
//!
//! ```text
//! probe: does it listen? ─────────────┐                     ┌─► the core: `services`, tags
//! path: does it say that it is well? ─┤                     │
//! calls: does it survive them? ───────┤                     │
//! files: are they all there? ─────────┼─► Exposure::fault ──┼─► `status`, `doctor`, metrics
//! trial: does it answer a client? ────┘                     └─► `explain`, the list, the console
//!   ▲ a crash asks for another
//! process_watch: one process ──► sieve ──► output_log
//! ```
//! Being down refuses no call, so a wrong verdict cannot keep a caller from a named host.

mod down;
mod files;
mod limits;
pub(super) mod monitor;
mod operations;
mod output_log;
mod path;
pub(super) mod probes;
pub(super) mod process_watch;
pub(super) mod sieve;
pub(super) mod trial;
mod trial_route;
