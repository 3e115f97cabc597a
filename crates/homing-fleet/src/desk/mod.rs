//! How a signer reaches a fleet without a daemon: plain requests to the desk of each relay.
//!
//! ```text
//! signer ──Sync {IDs, new notices}──► relay ──notices──► members
//!        ◄──State {clock, IDs, what the signer lacks, how many members have it all}──
//! ```
//! `client` and `server` are the two ends. A relay is trusted with nothing but its clock and its
//! counts, because everything else is signed. See `spec/20-fleets.md`.

pub(crate) mod client;
pub mod server;
pub mod wire;
