//! Fleets in the shell: key files, signing, joining and relay admission.
//!
//! ```text
//! CLI or local API ──► Admin ──signs with──► Keyring (fleets/NAME/)
//!                        └──publishes through──► Daemon (a Client or a Node), if one is running
//! ```
//! The formats are in [`homing_base::fleet`] and the protocol is in the core.

#![allow(clippy::missing_errors_doc, reason = "`Admin` documents the errors of its methods once")]

mod admin;
mod compaction;
mod confirmations;
mod connection;
mod credential;
mod details;
mod imports;
mod invitations;
pub(crate) mod key_proof;
mod keyring;
mod keys;
pub(crate) mod losses;
pub(crate) mod member_cache;
pub(crate) mod monitor;
pub mod oidc;
mod policy;
mod policy_conflict;
pub mod policy_file;
mod policy_review;
mod policy_tests;
mod preview;
mod relays;
mod removals;
pub(crate) mod roster;
pub(crate) mod routes;
pub(crate) mod services;
mod signer;
pub mod startup;
pub mod token_files;
pub mod update;
pub(crate) mod view;
mod warnings;

pub(crate) use admin::select;
pub use admin::{Admin, expect_fleet};
pub use connection::Daemon;
pub(crate) use connection::implement_daemon;
pub use imports::Import;
pub use keyring::Keyring;
pub(crate) use policy::example_of;
pub use policy_conflict::describe_conflict;
pub use policy_review::PolicyReview;
pub(crate) use policy_review::SOFTWARE_MARK;
pub use removals::Plan;
