//! One agent's trust, names, links and records as a state machine without I/O.
//!
//! The contract: *after every [`Agent::handle`], drain [`Agent::poll_output`] and perform the
//! outputs in order; then wait for [`Agent::next_wakeup`] or the next input.* An
//! [`Output::Persist`] is one atomic batch and precedes the [`Output::Send`] that depends on it, so
//! a crash between the two loses nothing that was acknowledged.
//!
//! ```ignore
//! loop {
//!     while let Some(output) = agent.poll_output() { shell.perform(output).await?; }
//!     let input = shell.next_input(agent.next_wakeup()).await;
//!     agent.handle(clock.now(), input);
//! }
//! ```
//!
//! Time is an argument, randomness is seeded and collections are ordered. The protocol modules do
//! not import each other; only [`agent`] composes them.

pub mod agent;
pub mod audit;
pub mod availability;
mod deadlines;
pub mod fleets;
mod ids;
pub mod introductions;
pub mod io;
pub mod key_checks;
pub mod lan;
pub mod limits;
pub(crate) mod links;
pub mod message;
pub mod messages;
pub(crate) mod names;
pub mod ports;
mod reachability;
pub(crate) mod records;
pub mod references;
pub mod replicas;
pub(crate) mod resolve;
pub mod restrictions;
pub(crate) mod rng;
pub mod session;
pub(crate) mod trust;
pub mod view;
mod work;

pub use agent::{Agent, access, writes};
pub use io::{Answer, Batch, Command, Event, Failure, Input, Output, Write};
pub use message::Message;
