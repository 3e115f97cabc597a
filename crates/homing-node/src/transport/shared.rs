//! The state that the transport's tasks share.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use homing_base::{IdentityKey, InstanceId, NodeId, RelayRef};
use homing_core::io::{DialId, DialTarget, EndpointFacts, Input, LinkId, PortOrder};
use homing_core::message::{ByeReason, Message};
use tokio::sync::{mpsc, watch};

use super::admission::Admission;
use super::congestion::Congestion;
use super::doors::Doors;
use super::error::TransportError;
use super::https::{WELL_KNOWN_PATH, WellKnown};
use super::links::{Links, MessageBytes};
use super::network_watch::own_v4;
use super::path::{PathView, Via};
use super::pool::Streams;
use super::ports::Ports;
use super::proxy::Proxy;
use super::relay_book::RelayBook;
use super::relay_status::Health;
use super::stream::{IncomingStream, OpenedStream, StreamError, StreamHeader};
use super::tasks::Tasks;
use super::types::{ALPN_MESH, ALPN_STREAM, TransportConfig, TransportEvent};

/// Shared by every task of one transport.
pub(super) struct Shared {
    pub(super) doors: Doors,
    pub(super) book: Arc<RelayBook>,
    pub(super) admission: Admission,
    pub(super) links: Links,
    pub(super) streams: Streams,
    pub(super) ports: Ports,
    pub(super) health: Health,
    /// The self check was answered; see [`self_check`].
    pub(super) reached: watch::Sender<bool>,
    pub(super) facts: watch::Sender<EndpointFacts>,
    pub(super) events: mpsc::Sender<TransportEvent>,
}

impl Shared {
    /// Sends an event, waiting if the queue is full. Returns `false` if the receiver is gone.
    pub(super) async fn tell(&self, event: TransportEvent) -> bool {
        self.events.send(event).await.is_ok()
    }
}
