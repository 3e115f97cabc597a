//! How roles reach the agent and its peers, and what users are told when that fails.

pub(crate) mod agent;
pub(crate) mod attestation;
pub(crate) mod call_limit;
pub(crate) mod calls;
pub(crate) mod dialer;
pub(crate) mod failed_calls;
pub(crate) mod local;
pub(crate) mod memberships;
pub(crate) mod own_record;
pub(crate) mod problem;
pub(crate) mod replicas;
pub(crate) mod reports;
pub mod service_list;
pub mod streams;
