//! The types and methods that exist because a released struct cannot gain a field.
//!
//! A *twin*, such as `FullInvited` or `WithFleet<T>`, adds fields to a struct that was released
//! without `#[non_exhaustive]`. In JSON and OpenAPI the two are one type. Each twin is re-exported
//! from the module of its subject.

mod client;
pub(crate) mod content;
pub(crate) mod exposures;
pub(crate) mod find;
pub(crate) mod fleets;
pub(crate) mod messages;
pub(crate) mod peers;
pub(crate) mod policy;
pub(crate) mod streams;
pub(crate) mod trust;
