//! Stores this agent's card in `card.json`, lists it in the record and serves it to trusted peers.
//!
//! ```text
//! publish ─► write card.json atomically ─► put its URL and SHA-256 in the record
//! trusted peer ─► stream to the service "card" ─► HTTP/1.1 GET, any path ─► the stored bytes
//! ```
//! A few paths lead to the list of services and to [`reports`] instead.
//!
//! At startup the declared card, or else the file, is authoritative. The record keeps its previous
//! URL if the digest still matches, and otherwise uses the tunnel path. A stored card that an
//! earlier key has signed is signed again. The card's content is not examined here.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use data_encoding::HEXLOWER;
use homing_api::agent::Done;
use homing_api::cards::{CARD_BYTES_MAX, PublishCardRequest, PublishedCard};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_control::agent::AgentHandle;
use homing_core::Command;
use homing_discovery::registry;
use homing_expose::exposure::Exposures;
use homing_expose::readiness;
use homing_monitoring::call_map::{self, OwnSummary};
use homing_os::{disk, task};
use homing_streams::streams::{Stream, Streams};
use homing_streams::{failed_calls, reports};
use homing_types::record::CardRef;
use homing_types::{IdentityKey, Service};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use sha2::{Digest, Sha256};
use tracing::{debug, warn};

use crate::declared::DeclaredCard;

/// The path of a card without a public URL (A2A 1.0 §8.2).
const TUNNEL_PATH: &str = "/.well-known/agent-card.json";
/// The time allowed for the request headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum lifetime of a stream.
const STREAM_TIMEOUT: Duration = Duration::from_secs(60);
/// Streams served at once; further ones wait in the listener's backlog.
const STREAMS_MAX: usize = 16;

/// Publishes and serves this agent's card.
#[derive(Clone)]
pub(crate) struct Cards {
    pub(crate) agent: AgentHandle,
    pub(crate) key: IdentityKey,
    pub(crate) path: PathBuf,
    /// The card from the settings, which hides the stored one and cannot be changed.
    pub(crate) declared: Option<Arc<DeclaredCard>>,
    /// The source of the service list, which is served next to the card.
    pub(crate) exposures: Arc<Exposures>,
    /// Held while the file and the record are brought into agreement.
    pub(crate) changing: Arc<tokio::sync::Mutex<()>>,
}

impl Cards {
    pub(crate) async fn publish_card(&self, request: PublishCardRequest) -> Result<Done, ApiError> {
        let card = match &request.text {
            None if request.url.as_ref().is_some_and(|url| !url.is_empty()) => {
                return Err(ApiError::new(Code::Usage, "url requires the card's text")
                    .why("the record holds the card's digest, and no text means withdrawing it")
                    .hint("add text, or omit url to withdraw the card"));
            }
            None => None,
            Some(text) => Some(card_ref(text, request.url)?),
        };

        // A declared card cannot change, but publishing the same one again is not an error.
        let _changing = self.changing.lock().await;
        let before = self.agent.query(|agent| agent.own_card().cloned()).await?;
        if let Some(declared) = &self.declared
            && before != card
        {
            return Err(ApiError::new(Code::AlreadyExists, "this agent's card is declared")
                .why("a declared card is read from its file at every start")
                .hint(format!("edit that file, then: {HOMING} restart; or {}", declared.hint)));
        }
        if self.declared.is_some() {
            return Ok(Done::new(false));
        }

        // This order ensures that the file exists while the record refers to it.
        if card.is_some() {
            self.write_card(request.text).await?;
            self.name_card(card.clone()).await?;
        } else {
            self.name_card(None).await?;
            self.write_card(None).await?;
        }

        // The caller may tell a peer to look at once, so wait for the record that names the card.
        let changed = self.exposures.missing.settle_card() || before != card;
        homing_control::own_record::wait_until(&self.agent, move |record| record.card == card)
            .await;
        Ok(Done::new(changed))
    }

    pub(crate) async fn published_card(&self) -> Result<PublishedCard, ApiError> {
        let named = self.agent.query(|agent| agent.own_card().cloned()).await?;
        let (Some(card), Some(text)) = (named, self.read_card().await) else {
            return Err(ApiError::new(Code::NotFound, "this agent has not published a card")
                .hint(format!("{HOMING} card init, then {HOMING} card publish agent-card.json")));
        };
        let sha256 = HEXLOWER.encode(&card.sha256);
        Ok(PublishedCard { schema: Schema::new(), url: card.url, sha256, text })
    }

    /// Returns the card for the first record, given the one that the previous run `named`.
    pub(crate) fn first_card(&self, named: Option<&CardRef>) -> Option<CardRef> {
        let declared = self.declared.as_ref().map(|card| card.text.clone());
        let found = card_ref(&declared.or_else(|| self.renewed_card(named))?, None).ok()?;
        self.exposures.missing.settle_card();
        Some(named.filter(|named| named.sha256 == found.sha256).cloned().unwrap_or(found))
    }

    /// Reads the stored card, and signs it again if the key has been replaced. A card on the web
    /// stays as it is, because the record's digest has to match that copy.
    fn renewed_card(&self, named: Option<&CardRef>) -> Option<String> {
        let stored = read_file(&self.path)?;
        if named.is_none_or(|named| named.url.starts_with('/'))
            && let Some(renewed) = registry::renew_card(&stored, &self.key)
        {
            match disk::replace_file(&self.path, renewed.as_bytes()) {
                Ok(()) => return Some(renewed),
                Err(error) => warn!(%error, "cannot save the card with the new key's signature"),
            }
        }
        Some(stored)
    }

    /// Serves the card from now on, until the node stops.
    pub(crate) fn serve(self, streams: &Arc<Streams>, summary: OwnSummary) {
        let sources = (self, streams.clone(), summary);
        let answer =
            move |stream| tokio::time::timeout(STREAM_TIMEOUT, serve(sources.clone(), stream));
        task::spawn(streams.listen_built_in(Service::CARD).serve(STREAMS_MAX, usize::MAX, answer));
    }

    async fn name_card(&self, card: Option<CardRef>) -> Result<(), ApiError> {
        self.agent.command("the card", Command::SetCard(card)).await.map(drop)
    }

    async fn read_card(&self) -> Option<String> {
        if let Some(card) = &self.declared {
            return Some(card.text.clone());
        }
        let path = self.path.clone();
        tokio::task::spawn_blocking(move || read_file(&path)).await.ok()?
    }

    async fn write_card(&self, text: Option<String>) -> Result<(), ApiError> {
        let path = self.path.clone();
        let shown = path.display().to_string();
        let written = tokio::task::spawn_blocking(move || match text {
            Some(text) => disk::replace_file(&path, text.as_bytes()),
            None => match std::fs::remove_file(path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            },
        })
        .await;
        let failed = |why: String| {
            ApiError::new(Code::PermissionDenied, format!("cannot write {shown}")).why(why)
        };
        written.map_err(|e| failed(e.to_string()))?.map_err(|e| match e.kind() {
            io::ErrorKind::StorageFull => {
                ApiError::new(Code::DiskFull, "not enough disk space for the card")
            }
            _ => failed(e.to_string()),
        })
    }
}

fn read_file(path: &Path) -> Option<String> {
    let bytes = std::fs::metadata(path).ok()?.len();
    let text = (bytes <= CARD_BYTES_MAX as u64).then(|| std::fs::read_to_string(path));
    text?.ok().filter(|text| text.len() <= CARD_BYTES_MAX)
}

fn card_ref(text: &str, url: Option<String>) -> Result<CardRef, ApiError> {
    if text.len() > CARD_BYTES_MAX {
        let message = format!("the card has {} bytes; the limit is {CARD_BYTES_MAX}", text.len());
        return Err(ApiError::new(Code::Usage, message));
    }
    let is_object = serde_json::from_str::<serde_json::Map<_, _>>(text);
    is_object.map_err(|e| {
        ApiError::new(Code::Usage, "the card must be a JSON object")
            .why(e.to_string())
            .hint("correct it, then try again")
    })?;
    let url = url.filter(|url| !url.is_empty()).unwrap_or_else(|| TUNNEL_PATH.to_owned());
    if !url.starts_with('/') {
        registry::check_card_url(&url)?;
    }
    Ok(CardRef { url, sha256: Sha256::digest(text.as_bytes()).into() })
}

async fn serve(sources: (Cards, Arc<Streams>, OwnSummary), stream: Stream) {
    let peer = stream.peer();
    let (http, ours) = tokio::io::duplex(16 * 1_024);
    let (from_http, to_http) = tokio::io::split(ours);

    let answer = service_fn(move |request: Request<Incoming>| {
        let (cards, streams, summary) = sources.clone();
        async move {
            if let Some((window, proof)) = call_map::requested(request.uri().path()) {
                return Ok(reports::response(summary.rows_for(peer, window, proof).await));
            }
            if let Some((code, service)) = failed_calls::reported(request.uri().path()) {
                let is_recorded = streams.record_withheld(peer, &service, code).await;
                return Ok(reports::response(is_recorded.then_some(true)));
            }
            if let Some(wanted) = readiness::requested(request.uri().path()) {
                let (agent, exposures) = (&cards.agent, &cards.exposures);
                let example = request.uri().query().and_then(readiness::example_in);
                let example = example.as_ref();
                let state =
                    readiness::of_service(agent, &streams, exposures, peer, &wanted, example).await;
                return Ok(reports::response(state.ok().flatten()));
            }
            if let Some(Ok(wanted)) =
                request.uri().path().strip_prefix(reports::TOOLS_PATH).map(str::parse)
            {
                let (agent, exposures) = (&cards.agent, &cards.exposures);
                let list = readiness::tried_list(agent, &streams, exposures, peer, &wanted).await;
                return Ok(reports::response(list));
            }
            let asked = request.uri().path().strip_prefix(homing_mcp_client::PROTOCOLS_PATH);
            if let Some(Ok(wanted)) = asked.map(str::parse) {
                let protocols = cards.exposures.protocols_for(peer, &wanted).await;
                return Ok(reports::response(Some(protocols)));
            }
            if let Some(wanted) = homing_streams::service_list::requested(request.uri().path()) {
                let list = cards.exposures.service_list(peer, &wanted).await;
                let protocol = cards.exposures.protocol_of(&wanted);
                return Ok(homing_streams::service_list::response(list, &wanted, protocol));
            }
            Ok::<_, !>(answer(&cards, &request).await)
        }
    });

    let mut server = homing_http::server::http1(REQUEST_TIMEOUT);
    // A peer may half-close after its request.
    server.half_close(true).keep_alive(false);
    let serving = server.serve_connection(TokioIo::new(http), answer);
    let (served, carried) = tokio::join!(serving, stream.carry(from_http, to_http));
    debug!(peer = %peer.fmt_short(), ok = served.is_ok() && carried.is_ok(), "card served");
}

async fn answer(cards: &Cards, request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let respond = |status| Response::builder().status(status);
    let body = |text: String| Full::new(Bytes::from(text));
    let built = if !matches!(*request.method(), Method::GET | Method::HEAD) {
        respond(StatusCode::METHOD_NOT_ALLOWED).header(ALLOW, "GET, HEAD").body(body(String::new()))
    } else if let Some(text) = cards.read_card().await {
        let etag = format!("\"{}\"", HEXLOWER.encode(&Sha256::digest(text.as_bytes())));
        let known = request.headers().get(IF_NONE_MATCH).is_some_and(|v| v == etag.as_str());
        let (status, text) = match known {
            true => (StatusCode::NOT_MODIFIED, String::new()),
            false => (StatusCode::OK, text),
        };
        respond(status)
            .header(CONTENT_TYPE, "application/json")
            .header(ETAG, etag)
            .header(CACHE_CONTROL, "no-cache")
            .body(body(text))
    } else {
        respond(StatusCode::NOT_FOUND).body(body(String::new()))
    };
    built.expect("fixed headers are valid")
}
