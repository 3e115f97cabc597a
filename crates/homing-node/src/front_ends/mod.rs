//! The top layer, which starts a [`Node`](crate::Node) and offers all of it to programs.

pub(crate) mod api;
pub mod builder;
pub mod daemon;
#[doc(hidden)]
pub mod fuzzing;
pub(crate) mod metrics_endpoint;
pub(crate) mod operations;
mod services;
