//! The state that the transport's tasks share.

use std::sync::Arc;

use homing_core::io::EndpointFacts;
use iroh::unstable_net_report::NetReport;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};

use super::admission::Admission;
use super::doors::Doors;
use super::lanes::table::Lanes;
use super::links::Links;
use super::pool::Streams;
use super::ports::Ports;
use super::relay_book::RelayBook;
use super::relays::Relays;
use super::types::TransportEvent;

/// Shared by every task of one transport.
pub(super) struct Shared {
    pub(super) doors: Doors,
    pub(super) book: Arc<RelayBook>,
    pub(super) admission: Admission,
    pub(super) lanes: Lanes,
    pub(super) links: Links,
    pub(super) streams: Streams,
    pub(super) ports: Ports,
    pub(super) relays: Arc<Relays>,
    /// Wakes address discovery when the main door gets a link.
    pub(super) main_used: Notify,
    /// The latest result of address discovery.
    pub(super) report: Mutex<Option<NetReport>>,
    pub(super) facts: watch::Sender<EndpointFacts>,
    pub(super) events: mpsc::Sender<TransportEvent>,
}

impl Shared {
    /// Sends an event, waiting if the queue is full. Returns `false` if the receiver is gone.
    pub(super) async fn emit(&self, event: TransportEvent) -> bool {
        self.events.send(event).await.is_ok()
    }
}
