//! Verifies and produces attestation evidence.
//!
//! ```text
//! device ──Producer──► Evidence ──verify(now, Roots, Collateral)──► Claims ──► policy
//!                                                       ▲
//!              vendor services ──refresh──► Cache ◄── import, export
//! ```
//! [`verify`] reads no clock, file or socket. It establishes what genuine hardware reported; the
//! caller decides whether that is acceptable. `docs/reference/evidence.md` summarises the
//! checks.

pub mod binding;
pub mod collateral;
pub mod limits;
pub mod producer;
pub mod software;
pub mod statement;
pub mod tpm;
pub mod x509;

mod azure;
mod claims;
mod error;
mod evidence;
mod http;
mod intel;
mod nitro;
mod nvidia;
mod reader;
mod roots;
mod snp;

pub use claims::{Check, Claims, SkippedCheck};
pub use collateral::Collateral;
pub use error::VerifyError;
pub use evidence::{Evidence, Platform, verify};
pub use roots::Roots;

#[cfg(test)]
mod tests;
