//! Joining a fleet with an OIDC token instead of a shared secret. See `spec/25-oidc.md`.
//!
//! ```text
//! workload ──sealed token──► relay ◄──polls── signer ──fetches keys──► issuer
//!          ◄─confirmation───       ◄─answers─
//! ```
//! `workload` and `verifier` are the two ends, and the relay's part is in `homing-relay`. The
//! confirmation becomes a personal token, and the agent joins with that as with any other.
//! `start` decides what a starting node does with a code, and `applicant` applies again later.

mod admin;
mod applicant;
pub(crate) mod application;
pub(crate) mod authority;
mod cache;
mod claims;
pub(crate) mod code;
pub mod jwt;
mod keys;
pub mod limits;
mod saved;
mod start;
mod uses;
pub(crate) mod verifier;
pub(crate) mod wards;
pub mod wire;
pub mod workload;

pub use admin::{IssuerRule, TrustIssuer, Trusted};
pub use application::{Application, TOKEN_FILE_VARIABLE, TOKEN_VARIABLE};
pub use code::JoinCode;
pub use start::Admission;
