//! The attestation role: presents this agent's evidence and verifies that of its peers.
//!
//! | module | job |
//! |---|---|
//! | `devices` | finds the devices and collects their evidence |
//! | `attester` | answers peers and keeps the published evidence fresh |
//! | `verifier` | challenges peers for the core and for users |
//! | [`bundle`] | exports evidence and verifies it offline |
//!
//! No device, root certificate or collateral is touched until evidence is needed.

mod attester;
pub mod bundle;
mod devices;
mod refusals;
mod settings;
mod verifier;

pub use attester::Attester;
pub use devices::measure_machine;
pub use settings::{defects, sources};
pub use verifier::Verifier;
