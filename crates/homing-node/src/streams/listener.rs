//! Accepts the streams that peers open to one service.

use std::sync::Arc;

use homing_api::streams::Protocol;
use homing_api::{ApiError, Code};
use homing_base::Service;
use tokio::sync::mpsc;

use super::{BACKLOG_MAX, Stream, Streams};

/// A service that trusted peers can reach until this is dropped.
#[derive(Debug)]
pub struct Listener {
    service: Service,
    incoming: mpsc::Receiver<Stream>,
    streams: Arc<Streams>,
}

impl Listener {
    /// Returns the next stream, or `None` once the node has stopped.
    pub async fn accept(&mut self) -> Option<Stream> {
        self.incoming.recv().await
    }

    /// Returns the service name.
    #[must_use]
    pub fn service(&self) -> &Service {
        &self.service
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.incoming.close();
        // Dropping a queued stream would look like an empty response to the peer.
        while let Ok(stream) = self.incoming.try_recv() {
            stream.abort();
        }
        let mut tables = self.streams.tables();
        if tables.listeners.get(&self.service).is_some_and(|(_, l)| l.is_closed()) {
            tables.listeners.remove(&self.service);
        }
    }
}

impl Streams {
    /// Registers a user's service until the listener is dropped.
    ///
    /// # Errors
    /// [`Code::Usage`] if the name is reserved, or [`Code::AlreadyExists`] if it is in use.
    pub(crate) fn listen(
        self: &Arc<Self>,
        service: Service,
        protocol: Protocol,
    ) -> Result<Listener, ApiError> {
        if service.is_reserved() {
            let message = format!("{service} is a reserved name; choose another");
            return Err(ApiError::new(Code::Usage, message)
                .why("card, content, files, message, topic and tun are built-in services"));
        }
        self.listen_built_in(service, protocol)
    }

    /// Registers a service that may have a reserved name.
    ///
    /// # Errors
    /// [`Code::AlreadyExists`] if the name is in use.
    pub(crate) fn listen_built_in(
        self: &Arc<Self>,
        service: Service,
        protocol: Protocol,
    ) -> Result<Listener, ApiError> {
        let mut tables = self.tables();
        if tables.listeners.get(&service).is_some_and(|(_, l)| !l.is_closed()) {
            let message = format!("{service} is already exposed");
            return Err(ApiError::new(Code::AlreadyExists, message).hint(format!(
                "choose another name, stop its listener, or run: homing expose rm {service}"
            )));
        }
        let (sender, incoming) = mpsc::channel(BACKLOG_MAX);
        tables.listeners.insert(service.clone(), (protocol, sender));
        drop(tables);
        Ok(Listener { service, incoming, streams: self.clone() })
    }

    /// Returns the services that have a listener.
    pub(crate) fn services(&self) -> Vec<Service> {
        self.tables().listeners.keys().cloned().collect()
    }
}
