//! Verifies and produces attestation evidence.
