//! Years of upkeep in seconds: the real [`Admin`](crate::Admin) and key directories, against the
//! fleet protocol of a relay and its members.

mod upkeep;
mod wire;
pub(crate) mod world;
