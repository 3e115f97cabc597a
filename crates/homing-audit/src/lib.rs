//! Keeps a running agent's audit log, anchors it, and exchanges attestation evidence.
//!
//! The formats and verifiers are in `homing-audit-log`, `homing-anchor` and `homing-attest`.

pub mod anchoring;
pub mod attestation;
pub mod attestation_file;
pub mod audit;
pub mod rejections;
