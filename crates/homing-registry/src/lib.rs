//! An HTTP directory of agents for clients that do not run a daemon.
//!
//! ```text
//!            http (routes, limits, events)
//!       ┌───────┬─────┴─────┬──────────┐
//!   listing   cards      storage     network ──► the node: gossip, DHT, tunnels
//!   (what a   (fetch,    (SQLite or
//!   card says) verify)    PostgreSQL)
//! ```
//! An *entity* is an identity's latest signed record plus the details from its card. Only the
//! signature and sequence authorise changes; a registry is trusted no more than any other node.
//! `homing-node` connects it to the network.
//!
//! Reading order: [`entity`], [`proof`], [`cards`], [`listing`], [`storage`], [`network`].

pub mod cards;
pub mod entity;
pub mod http;
pub mod limits;
pub mod listing;
pub mod members;
pub mod network;
pub mod proof;
pub mod storage;
