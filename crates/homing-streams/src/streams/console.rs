//! Routes streams to the built-in web console.
//!
//! The console's service names are not reserved, so a user's service of the same name takes
//! precedence. Unlike such a service, the console is never covered by a wildcard.

use homing_api::streams::Protocol;
use homing_core::message::Refusal;
use homing_types::{NodeId, Service};
use tokio::sync::mpsc;

use super::listener::Place;
use super::{BACKLOG_MAX, Stream, Streams};

impl Streams {
    /// Returns the streams of the peers that may use the console.
    pub fn listen_console(&self) -> mpsc::Receiver<Stream> {
        let (sender, streams) = mpsc::channel(BACKLOG_MAX);
        self.tables().console = Some(sender);
        streams
    }

    /// Reserves a place for an authorised stream with its listener or with the console.
    pub(super) async fn route(&self, peer: NodeId, service: &Service) -> Result<Place, Refusal> {
        match self.place(service).await {
            Err(Refusal::NoSuchService) if service.is_console() => {}
            found => return found,
        }
        let console = self.tables().console.clone().ok_or(Refusal::NoSuchService)?;
        let (now, service) = (self.agent.now(), service.clone());
        let named =
            self.agent.query(move |agent| agent.access(now, peer).may_use_console(&service));
        if !named.await.unwrap_or(false) {
            return Err(Refusal::ScopeDenied);
        }
        Ok((Protocol::Http, console.reserve_owned().await.map_err(|_| Refusal::NoSuchService)?))
    }
}
