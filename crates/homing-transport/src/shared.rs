//! The state that the transport's tasks share.

use std::sync::{Arc, OnceLock};

use homing_core::io::{EndpointFacts, Input};
use homing_os::opaque::Opaque;
use homing_os::task;
use homing_types::InstanceId;
use iroh::endpoint::Connection;
use iroh::unstable_net_report::NetReport;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};

use crate::admission::Admission;
use crate::crowd::Crowd;
use crate::detour::table::Detours;
use crate::doors::Doors;
use crate::greetings::Greetings;
use crate::lanes::table::Lanes;
use crate::lifetime::evidence::SilentPeers;
use crate::links::Links;
use crate::own_endpoints::OwnEndpoints;
use crate::pool::Streams;
use crate::ports::Ports;
use crate::queries::readers::Readers;
use crate::relay_book::RelayBook;
use crate::relays::Relays;
use crate::stream::IncomingStream;
use crate::types::TransportEvent;
use crate::windows::table::Windows;

/// Shared by every task of one transport.
pub(crate) type Shared = Opaque<State>;

/// Takes an incoming stream, or returns it for the queue of events.
pub(crate) type StreamTaker = Box<dyn Fn(IncomingStream) -> Option<IncomingStream> + Send + Sync>;

pub(crate) struct State {
    pub(crate) doors: Doors,
    pub(crate) book: Arc<RelayBook>,
    pub(crate) admission: Admission,
    /// The turns for greeting new peers. A public node greets all at once.
    pub(crate) greetings: Option<Greetings>,
    pub(crate) crowd: Arc<Crowd>,
    pub(crate) detours: Detours,
    pub(crate) lanes: Lanes,
    pub(crate) links: Links,
    pub(crate) streams: Streams,
    pub(crate) silent: SilentPeers,
    pub(crate) own: OwnEndpoints,
    pub(crate) windows: Arc<Windows>,
    pub(crate) ports: Ports,
    pub(crate) readers: Readers,
    pub(crate) relays: Arc<Relays>,
    /// Wakes address discovery when a link of the main door has no direct path.
    pub(crate) main_used: Notify,
    /// The latest result of address discovery.
    pub(crate) report: Mutex<Option<NetReport>>,
    pub(crate) facts: watch::Sender<EndpointFacts>,
    pub(crate) stream_taker: OnceLock<StreamTaker>,
    pub(crate) events: mpsc::Sender<TransportEvent>,
}

impl State {
    /// Sends an event, waiting if the queue is full. Returns `false` if the receiver is gone.
    pub(crate) async fn emit(&self, event: TransportEvent) -> bool {
        self.events.send(event).await.is_ok()
    }

    /// Returns whether any relay is connected.
    pub(crate) fn has_working_relay(&self) -> bool {
        let facts = self.facts.borrow();
        facts.online && !facts.relays.is_empty()
    }

    /// Works like `emit` for a caller that cannot wait.
    pub(crate) fn emit_soon(&self, input: Input) {
        let events = self.events.clone();
        task::spawn(async move { events.send(TransportEvent::Input(input)).await.ok() });
    }

    /// Returns the connections of the links with an endpoint, and with its agent's other door.
    pub(crate) fn links_with_either_door(&self, endpoint: InstanceId) -> Vec<Connection> {
        let doors = self.admission.siblings(endpoint).into_iter().chain([endpoint]);
        doors.flat_map(|door| self.links.connections_with(door)).collect()
    }
}
