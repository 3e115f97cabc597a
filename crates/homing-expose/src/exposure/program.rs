//! Puts the HTTP proxy in front of a program that accepts its streams itself.
//!
//! ```text
//!             ┌ HTTP ─► guard ─► proxy ─► Arrival::Connection …
//! Listener ───┤
//!             └ anything else ──────────► Arrival::Stream
//! ```
//! Each stream has its own proxy, whose connections the program accepts under the stream's ID. All
//! requests on a connection therefore come from the caller that the program was told about.

use std::path::PathBuf;
use std::sync::Arc;

use homing_api::documents::{ServiceOptions, ServiceSource};
use homing_api::exposures::{Mode, Target};
use homing_api::streams::Protocol;
use homing_api::{ApiError, Stamp};
use homing_control::agent::AgentHandle;
use homing_os::task;
use homing_streams::streams::{BACKLOG_MAX, Group, Listener, Stream, Streams};
use homing_types::Service;
use tokio::sync::{mpsc, watch};

use super::address::{ProgramAddress, ProxyConnection, TargetAddress};
use super::context::{Content, Host, Phase};
use super::file::Entry;
use super::limits::STREAMS_MAX;
use super::places::Places;
use super::proxy::{Capacity, Proxy};
use super::serve::{self, Resources};
use super::task_owners::ServiceTasks;
use super::tools::ServiceState;

/// What a program is asked to accept.
#[derive(Debug)]
pub enum Arrival {
    /// A stream whose bytes pass unread.
    Stream(Stream),
    /// A connection for the allowed requests of a stream.
    Connection(ProxyConnection),
}

/// The listener of a program. Once it is dropped, proxied streams end after their running requests.
pub struct ProgramListener {
    listener: Listener,
    entry: Entry,
    protocol: Protocol,
    agent: AgentHandle,
    streams: Arc<Streams>,
    connections: (mpsc::Sender<ProxyConnection>, mpsc::Receiver<ProxyConnection>),
    phase: watch::Sender<Phase>,
    tools: Arc<ServiceState>,
    capacity: Capacity,
    places: Places,
}

impl ProgramListener {
    pub(super) fn new(
        resources: &Resources<'_>,
        service: Service,
        protocol: Protocol,
        group: Option<Group>,
        shared_tasks: bool,
    ) -> Result<Self, ApiError> {
        let &Resources { agent, streams, task_owners, .. } = resources;
        let listener = streams.listen(service.clone(), protocol, group)?;
        if protocol == Protocol::Http {
            listener.admit_late_streams();
        }

        // The service is served like a socket that has no path.
        let entry = Entry {
            name: service,
            target: Target::Unix { path: PathBuf::new() },
            options: ServiceOptions {
                mode: Mode::Http,
                keep_host: true,
                // The program was written for peers.
                allow_roots: true,
                unlisted: true,
                ..ServiceOptions::default()
            },
            since: Stamp(agent.now().wall),
            speaks: None,
            source: ServiceSource::Held,
            is_declared: false,
        };

        let tasks = (!shared_tasks).then(|| ServiceTasks::new(task_owners, &entry));
        Ok(Self {
            listener,
            entry,
            protocol,
            agent: agent.clone(),
            streams: streams.clone(),
            connections: mpsc::channel(BACKLOG_MAX),
            phase: watch::Sender::new(Phase::Serving),
            tools: Arc::new(ServiceState::new(tasks)),
            capacity: Capacity::default(),
            places: Places::new(STREAMS_MAX),
        })
    }

    /// Returns the name under which the program accepts streams.
    pub fn service(&self) -> &Service {
        self.listener.service()
    }

    /// Returns the next arrival, or `None` once the node has stopped.
    pub async fn accept(&mut self) -> Option<Arrival> {
        loop {
            let stream = tokio::select! {
                stream = self.listener.accept_unjudged() => stream?,
                connection = self.connections.1.recv() => return connection.map(Arrival::Connection),
            };
            if self.protocol == Protocol::Http {
                self.serve_through_proxy(stream);
            } else if let Some(stream) = stream.admit_bytes() {
                return Some(Arrival::Stream(stream));
            }
        }
    }

    fn serve_through_proxy(&self, stream: Stream) {
        let program = ProgramAddress::new(stream.id(), stream.peer(), self.connections.0.clone());
        let address = TargetAddress::Program(Arc::new(program));
        let host = Host {
            agent: self.agent.clone(),
            streams: self.streams.clone(),
            entry: self.entry.clone(),
            content: Content::Proxy(Box::new(Proxy::of_program(address, self.capacity.clone()))),
            tools: self.tools.clone(),
            open: Arc::default(),
            phase: self.phase.subscribe(),
        };
        task::spawn_in(stream.span(), serve::serve(Arc::new(host), stream, self.places.clone()));
    }
}

impl Drop for ProgramListener {
    fn drop(&mut self) {
        self.phase.send_replace(Phase::Draining);
        // Other listeners may be meant for one connection, like that of `homing listen`.
        if self.protocol == Protocol::Http {
            self.streams.expect_restart(self.service());
        }
    }
}
