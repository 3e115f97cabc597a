//! Reaches the agent of one call: any host for a new message, and the task's host from then on.

use homing_api::client::RawStream;
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code};
use homing_os::spelling::is_tag;
use homing_registry::cards::{Card, Fetcher, FetcherConfig, WELL_KNOWN_PATH, WELL_KNOWN_PATH_OLD};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};

use super::{Observer, card};
use crate::tunnel::{Holder, Tunnel, is_gone, is_unread};

pub(super) struct Agent {
    /// Leads to the peer as the user gave it.
    pub(super) asked: Tunnel,
    /// Leads to the chosen member, if that peer is a tag.
    pub(super) tunnel: Tunnel,
    pub(super) member: Option<PeerSummary>,
    holder: Option<Holder>,
}

impl Agent {
    /// Chooses the member of a tag at once, because the card belongs to it too.
    pub(super) async fn find(
        asked: Tunnel,
        has_task: bool,
        observer: &mut impl Observer,
    ) -> Result<Self, ApiError> {
        let holder = has_task.then(|| Holder::named(&asked.peer));
        let mut agent = Self { tunnel: asked.clone(), asked, member: None, holder };
        if is_tag(&agent.asked.peer) {
            agent.choose(observer).await?;
        }
        Ok(agent)
    }

    async fn choose(&mut self, observer: &mut impl Observer) -> Result<RawStream, ApiError> {
        let stream = self.asked.open().await?;
        self.holder = Some(Holder::of(&stream));
        if is_tag(&self.asked.peer)
            && let Ok(shown) = self.asked.client.stream_outcome(stream.id).await
        {
            observer.on_member(&self.asked.peer, &shown.peer);
            self.tunnel.peer = shown.peer.node_id.to_string();
            self.member = Some(shown.peer);
        }
        Ok(stream)
    }

    /// Returns the card that the service serves or, failing that, the one in the peer's record.
    pub(super) async fn card(&self) -> Result<Card, ApiError> {
        let served = self.served_card().await?;
        if let Some(Ok(card)) = served.as_deref().map(Card::parse) {
            return Ok(card);
        }
        let tunnel = &self.tunnel;
        let fetcher = Fetcher::new(FetcherConfig::default());
        let bytes =
            match card::of_peer(&tunnel.client, &tunnel.peer, tunnel.timeout, &fetcher).await {
                Err(error) if error.code == Code::NotFound => {
                    let hint = format!("on {}: homing a2a expose URL", tunnel.peer);
                    served.ok_or(error.hint(hint))?
                }
                found => found?.bytes,
            };
        Card::parse(&bytes).map_err(|e| {
            ApiError::new(
                Code::AgentFailed,
                format!("{} returned an invalid agent card", tunnel.peer),
            )
            .why(e.to_string())
        })
    }

    async fn served_card(&self) -> Result<Option<Vec<u8>>, ApiError> {
        for path in [WELL_KNOWN_PATH, WELL_KNOWN_PATH_OLD] {
            let request = Request::builder().uri(path).body(Full::default());
            let response = self.send(request.expect("a valid path")).await?;
            if response.status().is_success() {
                return Ok(Some(self.tunnel.whole(response).await?.to_vec()));
            }
        }
        Ok(None)
    }

    /// Sends a request that begins a task, to another member if the chosen one does not read it.
    pub(super) async fn begin(
        &mut self,
        request: Request<Full<Bytes>>,
        observer: &mut impl Observer,
    ) -> Result<Response<Incoming>, ApiError> {
        if let Some(response) = self.ask_holder(&request).await? {
            return Ok(response);
        }
        let stream = self.choose(observer).await?;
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
        Ok(Some(response).filter(|response| !is_unread(response.status(), response.headers())))
    }
}
