//! The calling side of attestation, which opening a stream depends on.

pub(crate) mod wait;
pub mod wire;
