//! The top layer, which offers the whole [`Node`](crate::Node) to programs.

pub(crate) mod api;
pub mod daemon;
pub(crate) mod metrics_endpoint;
pub(crate) mod operations;
