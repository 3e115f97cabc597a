//! Black-box tests of the formats in `spec/`.
//!
//! [`vectors`] checks `spec/vectors/*.json`. Set `HOMING_BLESS=1` to regenerate the files after a
//! deliberate change.

mod arbitrary;
mod attestation;
mod cbor;
mod certificate;
mod fleet;
mod fleet_issuers;
mod fleet_ledger;
mod fleet_relays;
mod foreign_cose;
mod foreign_ipns;
mod identity;
mod limits;
mod pointer;
mod policy;
mod record;
mod reference;
mod relay;
mod statement;
mod text;
mod ticket;
mod time;
mod vectors;
mod vectors_file;
