//! Stands in for the web console in a build without the `console` feature.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use homing_streams::dialer::Dialer;

pub(crate) enum Console {}

pub(crate) async fn start(
    _: Option<PathBuf>,
    _: Option<SocketAddr>,
    _: &Dialer,
) -> Option<Arc<Console>> {
    None
}
