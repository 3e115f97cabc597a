//! Creates the roles, holds them, and connects them to the core.

pub mod builder;
pub(crate) mod driver;
pub mod node;
pub mod preflight;
pub(crate) mod start_error;
