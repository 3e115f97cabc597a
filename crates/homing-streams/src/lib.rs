//! Opens, accepts, records and drains the streams between agents.
//!
//! [`dialer::Dialer`] opens them, to a peer or to one of the [`replicas`] of a tag, and
//! [`streams::Streams`] hands incoming ones to their listeners.

mod activity;
mod attempt;
pub mod attestation;
pub mod calls;
pub mod dialer;
pub mod drain;
pub mod failed_calls;
pub mod forward;
pub mod http1;
pub mod lines;
pub mod local;
mod predecessors;
pub mod replicas;
pub mod reports;
pub mod service_list;
pub mod streams;
mod targets;

pub use homing_retry::call_limit;
