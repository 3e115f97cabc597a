//! What a node runs on: its network, files, settings and reports.

pub(crate) mod calls;
pub mod config;
pub(crate) mod events;
pub mod health;
pub mod home;
pub mod identity_file;
pub mod key_format;
pub mod logs;
pub mod store;
pub mod systemd;
pub mod transport;
