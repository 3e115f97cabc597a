//! Holds the roles and connects them to the core.

pub(crate) mod driver;
pub mod node;
pub mod preflight;
pub(crate) mod start_error;
