//! An agent's home directory: its key file, settings and database, and its health conditions.
//!
//! Nothing here uses the network.

pub mod backup;
pub mod config;
pub mod database_watch;
pub mod descriptors;
pub mod flags;
pub mod health;
pub mod home;
pub mod identity_file;
pub mod key_format;
pub mod machine;
pub mod origin;
pub mod outgoing;
pub mod pasted;
pub mod problem;
pub mod reminder;
pub mod store;
