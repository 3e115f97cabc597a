//! Reaches the agent of one call: any host for a new message, and the task's host from then on.

use homing_api::ApiError;
use homing_api::client::RawStream;
use homing_api::peers::PeerSummary;
use homing_node::spelling::is_tag;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};

use crate::commands::replica;
use crate::commands::tunnel::{Holder, Tunnel, is_gone, is_unread};
use crate::session::Session;

pub(super) struct Agent<'s> {
    session: &'s Session,
    /// Leads to the peer as the user gave it.
    pub(super) asked: Tunnel,
    /// Leads to the chosen member, if that peer is a tag.
    pub(super) tunnel: Tunnel,
    pub(super) member: Option<PeerSummary>,
    holder: Option<Holder>,
}

impl<'s> Agent<'s> {
    /// Chooses the member of a tag at once, because the card belongs to it too.
    pub(super) async fn find(
        session: &'s Session,
        asked: Tunnel,
        has_task: bool,
    ) -> Result<Self, ApiError> {
        let holder = has_task.then(|| Holder::named(&asked.peer));
        let mut agent = Self { session, tunnel: asked.clone(), asked, member: None, holder };
        if is_tag(&agent.asked.peer) {
            agent.choose().await?;
        }
        Ok(agent)
    }

    async fn choose(&mut self) -> Result<RawStream, ApiError> {
        let stream = self.asked.open().await?;
        self.holder = Some(Holder::of(&stream));
        if let Some(member) = replica::behind(&self.asked.client, &self.asked.peer, stream.id).await
        {
            self.session.out.advise(&replica::note(&self.asked.peer, &member));
            self.tunnel.peer = member.node_id.to_string();
            self.member = Some(member);
        }
        Ok(stream)
    }

    /// Sends a request that begins a task, to another member if the chosen one does not read it.
    pub(super) async fn begin(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ApiError> {
        if let Some(response) = self.ask_holder(&request).await? {
            return Ok(response);
        }
        let stream = self.choose().await?;
        self.tunnel.exchange(stream, request).await
    }

    /// Sends a request to the task's host. If that has gone, its successor may have the task.
    pub(super) async fn send(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ApiError> {
        match self.ask_holder(&request).await? {
            Some(response) => Ok(response),
            None => self.tunnel.send(request).await,
        }
    }

    /// Returns `None` if no program has read the request.
    async fn ask_holder(
        &self,
        request: &Request<Full<Bytes>>,
    ) -> Result<Option<Response<Incoming>>, ApiError> {
        let Some(holder) = &self.holder else { return Ok(None) };
        let stream = match self.tunnel.open_at(holder).await {
            Err(error) if is_gone(&error) => return Ok(None),
            opened => opened?,
        };
        let response = self.tunnel.exchange(stream, request.clone()).await?;
        Ok(Some(response).filter(|response| !is_unread(response)))
    }
}
