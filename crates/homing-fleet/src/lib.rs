//! Fleets in the shell: key files, signing, joining and relay admission.
//!
//! ```text
//! CLI or local API ──► Admin ──signs with──► Keyring (fleets/NAME/)
//!                        ├──hears from and publishes to──► each relay's desk
//!                        └──and through──► Daemon (a Client or a Node), if one is running
//! ```
//! The formats are in [`homing_types::fleet`] and the protocol is in the core.

#![allow(clippy::missing_errors_doc, reason = "`Admin` documents the errors of its methods once")]

mod access;
mod admin;
pub mod announcements;
mod assignments;
mod clock;
mod compaction;
mod completeness;
mod confirmations;
mod creation;
mod credential;
mod daemon;
mod delivery;
pub mod desk;
mod details;
mod dns_names;
mod early_notices;
mod ending;
mod fast_clock;
pub mod fleet_pass;
mod folded;
mod hearing;
mod history;
mod imports;
mod invitations;
mod inviters;
mod inviting;
mod key_limits;
pub mod key_proof;
mod keyring;
mod keys;
mod late_join;
pub mod losses;
pub mod member_cache;
pub mod monitor;
pub mod oidc;
mod plans;
mod policy;
mod policy_conflict;
mod policy_effect;
pub mod policy_file;
mod policy_impact;
mod policy_review;
mod policy_tests;
mod preview;
mod publishing;
mod relays;
mod removals;
mod renaming;
pub mod roster;
mod routes;
pub mod services;
mod signer;
pub mod startup;
#[cfg(test)]
mod tests;
pub mod token_files;
mod trusted_relays;
pub mod update;
pub mod view;
mod warnings;

pub use admin::select;
pub use admin::{Admin, expect_fleet};
pub use daemon::Daemon;
pub use delivery::{Delivery, Receipt};
pub use ending::Extent;
pub use keyring::Keyring;
pub use keys::Powers;
pub use policy::{PolicyPlan, example_of};
pub use policy_conflict::describe_conflict;
