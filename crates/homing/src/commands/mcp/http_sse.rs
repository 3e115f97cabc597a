//! The deprecated HTTP+SSE transport of MCP 2024-11-05.
//!
//! ```text
//! GET PATH ──► event "endpoint": the URL for messages, then every message of the server
//! POST URL ──► 202
//! ```
//! The session lasts as long as the event stream. When it ends, pending requests fail, and the client's
//! next message opens a new session.

use std::sync::Arc;

use homing_api::ApiError;
use hyper::{HeaderMap, Method};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::http::{self, Event, EventStream};
use super::limits::HANDSHAKE_TIMEOUT;
use super::remote::{Remote, is_fatal};
use super::wire::{INITIALIZE, Message};

pub(super) struct SseSession {
    path: String,
    endpoint: String,
    events: EventStream,
}

impl SseSession {
    pub(super) async fn open(remote: &Remote, path: &str) -> Result<Self, ApiError> {
        let mut reply = http::send(remote, Method::GET, path, HeaderMap::new(), "").await?;
        let mut events = EventStream::new(reply.events.take().ok_or_else(|| reply.unexpected())?);
        let Ok(Some(Event::Endpoint(url))) = timeout(HANDSHAKE_TIMEOUT, events.next()).await else {
            return Err(reply.unexpected());
        };
        let endpoint = http::resolve(&reply.path, &url).ok_or_else(|| reply.unexpected())?;
        Ok(Self { path: reply.path, endpoint, events })
    }

    /// Forwards `first` and all later messages until the client's input ends.
    pub(super) async fn run(self, remote: &Arc<Remote>, first: Message) -> Result<(), ApiError> {
        let path = self.path.clone();
        let mut result = self.forward(remote, first).await;
        while let Err(error) = result {
            if is_fatal(&error) {
                return Err(error);
            }
            remote.client.fail_sent(&error, None).await;
            let Some(next) = remote.client.next().await else { break };
            result = async { Self::open(remote, &path).await?.forward(remote, next).await }.await;
        }
        Ok(())
    }

    async fn forward(mut self, remote: &Arc<Remote>, first: Message) -> Result<(), ApiError> {
        let ended = || remote.tunnel.broken(&"the server closed its event stream");
        let handshake = remote.client.handshake();
        if let Some(initialize) =
            handshake.initialize.filter(|_| first.method() != Some(INITIALIZE))
        {
            post(remote, &self.endpoint, &initialize).await?;
            self.events.forward(remote, initialize.request_id()).await.ok_or_else(ended)?;
            if let Some(initialized) = handshake.initialized {
                post(remote, &self.endpoint, &initialized).await?;
            }
        }
        tokio::select! {
            _ = self.events.forward(remote, None) => Err(ended()),
            () = send_all(remote, &self.endpoint, first) => Ok(()),
        }
    }
}

/// Posts the client's messages until its input ends, then waits for the remaining responses.
async fn send_all(remote: &Arc<Remote>, endpoint: &str, first: Message) {
    let (mut next, mut requests) = (Some(first), JoinSet::new());
    while let Some(message) = next {
        let id = message.request_id().filter(|_| message.method() != Some(INITIALIZE)).cloned();
        let (shared, client, endpoint) =
            (remote.clone(), remote.client.clone(), endpoint.to_owned());
        let sending = async move {
            if let Err(error) = post(&shared, &endpoint, &message).await {
                shared.client.fail(&message, &error).await;
            }
        };
        match id {
            // A server may hold the POST open while it executes the request.
            Some(id) => drop(requests.spawn(async move {
                tokio::select! {
                    () = sending => {}
                    () = client.settled(&id) => {}
                }
            })),
            None => sending.await,
        }
        while requests.try_join_next().is_some() {}
        next = remote.client.next().await;
    }
    remote.client.idle().await;
}

async fn post(remote: &Remote, endpoint: &str, message: &Message) -> Result<(), ApiError> {
    let reply = http::send(remote, Method::POST, endpoint, HeaderMap::new(), &message.line).await?;
    if reply.status.is_success() { Ok(()) } else { Err(reply.unexpected()) }
}
