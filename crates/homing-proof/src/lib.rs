//! Keeps a running agent's audit log, anchors it, and exchanges attestation evidence.
//!
//! The formats and verifiers are in `homing-audit`, `homing-anchor` and `homing-attest`.
//! `absent/` has a stand-in for each role whose cargo feature can be left out.

#[cfg_attr(not(feature = "anchors"), path = "absent/anchoring.rs")]
pub mod anchoring;
#[cfg_attr(not(feature = "attestation"), path = "absent/attestation.rs")]
pub mod attestation;
pub mod attestation_file;
pub mod audit;
pub mod rejections;
