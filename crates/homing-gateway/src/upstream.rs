//! Sends requests to peers, and again for as long as their [`crate::Call`] says so.
//!
//! Not here: which kept stream will do ([`crate::kept`]), and how far a lost request has come
//! ([`crate::failure`]).

use std::sync::Arc;

use homing_api::ApiError;
use homing_retry::Fate;
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Method, Request, Response};
use tracing::debug;

use crate::affinity::{Affinities, Conversation};
use crate::connection::{Connection, Form};
use crate::early::EarlyStream;
use crate::exchange::{Exchange, note_farewell};
use crate::failure::{Failure, fate_of};
use crate::forwarded::Forwarded;
use crate::kept::{Carrier, KeptStreams, Key};
use crate::mesh::{Mesh, Replica};
use crate::outcome::Judge;
use crate::received::Received;
use crate::target::Target;
use crate::tunnel::Tie;

/// The response headers that name the member which served a request to a tag.
const REPLICA: HeaderName = HeaderName::from_static("homing-replica");
const REPLICA_ID: HeaderName = HeaderName::from_static("homing-replica-id");

/// The client side of the gateway.
#[derive(Clone)]
pub(crate) struct Upstream {
    mesh: Arc<dyn Mesh>,
    kept: Arc<KeptStreams>,
    /// Present if the requests come from one tunnel.
    tie: Option<Arc<Tie>>,
    affinities: Arc<Affinities>,
}

impl Upstream {
    pub(crate) fn new(mesh: Arc<dyn Mesh>) -> Self {
        let kept = Arc::new(KeptStreams::new(mesh.clone()));
        Self { mesh, kept, tie: None, affinities: Arc::default() }
    }

    /// Returns a client with the same sessions and tasks, whose streams end with one tunnel.
    pub(crate) fn for_tunnel(&self, tie: Tie) -> Self {
        let kept = Arc::new(KeptStreams::new(self.mesh.clone()));
        Self { kept, tie: Some(Arc::new(tie)), ..self.clone() }
    }

    /// Sends a request to a peer's service, keeping its HTTP version.
    pub(crate) async fn to_peer(
        &self,
        target: &Target,
        request: Request<Incoming>,
    ) -> Result<Response<Forwarded>, ApiError> {
        let mut exchange = Exchange::new(target, request);
        let mut conversation = None;
        if exchange.is_to_tag() {
            conversation = Some(Box::pin(exchange.read_conversation(&self.affinities)).await);
        }
        let (response, replica) = loop {
            let lost = match self.attempt(&mut exchange).await {
                Ok((response, None)) => break (response, exchange.replica.take()),
                Ok((response, Some(fate))) => Box::pin(exchange.on_loss(fate, Ok(response))),
                Err(Failure { error, fate }) => Box::pin(exchange.on_loss(fate, Err(error))),
            };
            if let Some(answer) = lost.await {
                break answer?;
            }
        };
        Ok(match replica.zip(conversation) {
            Some((replica, conversation)) => {
                served(response, &exchange.head.method, replica, conversation)
            }
            None => response.map(Forwarded::new),
        })
    }

    /// Sends a request once. The response has a fate unless it comes from the program.
    async fn attempt(
        &self,
        exchange: &mut Exchange<'_>,
    ) -> Result<(Response<Received>, Option<Fate>), Failure> {
        let target = exchange.target;
        let (key, carrier) = Box::pin(self.connection(exchange)).await?;
        if carrier.is_some() {
            debug!(was_kept = exchange.was_kept, "waiting for the host's response");
        }
        let (response, own) = match carrier {
            Some(Carrier::Shared(channel)) => match exchange.send_shared(channel).await {
                Ok(response) => (response, None),
                Err(failure) => {
                    // A host that declines to share a new stream may still serve the request.
                    exchange.was_kept |= failure.fate == Fate::Unread;
                    return Err(failure);
                }
            },
            Some(Carrier::Own(mut own)) => (Box::pin(exchange.send(&mut own)).await?, Some(own)),
            None => {
                let (response, own) = Box::pin(self.send_early(&key, exchange)).await?;
                (response, Some(own))
            }
        };
        let fate = fate_of(&response, &exchange.head.method);
        if fate == Some(Fate::Unread) {
            return Err(Failure::unread(target));
        }
        // A daemon that has not read a body may be about to close the stream.
        if let Some(connection) = own.filter(|_| fate.is_none() || exchange.body.is_empty()) {
            self.kept.put(key, connection);
        }
        if let Some(replica) = &exchange.replica {
            if fate == Some(Fate::Down) {
                return Err(Failure::target_down(target));
            }
            replica.on_answer();
            if let Some(tie) = &self.tie {
                tie.on_answer(&exchange.call, replica.member());
            }
        }
        Ok((response, fate))
    }

    /// Chooses the member if the target is a tag, and takes a kept stream or opens one. There is
    /// no carrier for a request that is to be written while its stream opens.
    async fn connection(
        &self,
        exchange: &mut Exchange<'_>,
    ) -> Result<(Key, Option<Carrier>), Failure> {
        let target = exchange.target;
        exchange.was_kept = false;
        if exchange.is_to_tag() {
            debug!("choosing a replica");
            exchange.call.prefer(self.tie.as_ref().and_then(|tie| tie.next_member()));
            let chosen = self.mesh.choose(target, &mut exchange.call).await;
            exchange.replica = Some(chosen.map_err(Failure::no_stream)?);
        }
        let key = exchange.key();
        let mut needs = exchange.needs();
        // An HTTP/1 tunnel has one request at a time.
        needs.is_shareable &= self.tie.is_none();
        let mut turn = None;
        if exchange.call.may_reuse() {
            let mut kept = self.kept.take(&key, needs).await;
            if kept.is_none() && key.http2 {
                turn = self.kept.turn(&key).await;
                kept = self.kept.take(&key, needs).await;
            }
            if let Some(carrier) = kept {
                exchange.was_kept = true;
                return Ok((key, Some(carrier)));
            }
        }
        let is_first = !self.kept.has_offer(&key);
        if is_first && needs.is_shareable && !key.http2 && !exchange.is_to_tag() {
            return Ok((key, None));
        }
        let (key, connection) = Box::pin(self.open(exchange)).await?;
        drop(turn);
        if is_first || !needs.is_shareable {
            return Ok((key, Some(Carrier::Own(connection))));
        }
        let carrier = self.kept.share_new(&key, connection);
        Ok((key, Some(carrier)))
    }

    async fn open(&self, exchange: &mut Exchange<'_>) -> Result<(Key, Connection), Failure> {
        let target = exchange.target;
        let peer = exchange.key().peer();
        let first = match &self.tie {
            Some(tie) => tie.take_first(&*self.mesh, &peer, &exchange.call).await,
            None => None,
        };
        let opened = match (first, &mut exchange.replica) {
            (Some(first), _) => Ok(first),
            (None, Some(replica)) => replica.open(&mut exchange.call).await,
            (None, None) => self.mesh.open(target, &mut exchange.call).await,
        };
        let stream = opened.map_err(Failure::no_stream)?;
        // Another member may have stood in.
        let key = exchange.key();
        let host = stream.on_pooled();
        let opened = Connection::over(Box::new(stream), key.http2).await;
        let mut connection = opened.map_err(|cause| Failure::of_http(target, &cause))?;
        connection.host = host;
        self.kept.on_opened(&key, connection.host.as_ref());
        if let Some(shared) = connection.share() {
            self.kept.put(key.clone(), shared);
        }
        Ok((key, connection))
    }

    /// Opens a stream, writes the request meanwhile, and waits for the head of its response.
    async fn send_early(
        &self,
        key: &Key,
        exchange: &mut Exchange<'_>,
    ) -> Result<(Response<Received>, Connection), Failure> {
        let target = exchange.target;
        let lost = |cause| Failure::of_http(target, &cause);
        let (early, place) = EarlyStream::new(&mut exchange.call);
        let mut connection = Connection::over(Box::new(early), false).await.map_err(lost)?;
        let request = exchange.request(&connection)?;
        let call = &mut exchange.call;
        let opening = async {
            let opened = self.mesh.open(target, call).await;
            let stream = match opened {
                Ok(stream) => stream,
                Err(error) if call.may_have_arrived() => return Err(Failure::in_doubt(error)),
                Err(error) => return Err(Failure::no_stream(error)),
            };
            debug!(was_kept = false, "waiting for the host's response");
            let host = stream.on_pooled();
            self.kept.on_opened(key, host.as_ref());
            if let Err(mut stream) = place.send(stream) {
                stream.abort();
            }
            Ok(host)
        };
        let sending = async { connection.send(request, Form::Origin).await.map_err(lost) };
        let (response, host) = tokio::try_join!(sending, opening)?;
        connection.host = host;
        note_farewell(&mut connection, &response);
        Ok((response.map(Received::Plain), connection))
    }
}

/// Names the member in its response, and ties to it what the response begins.
fn served(
    mut response: Response<Received>,
    method: &Method,
    replica: Box<dyn Replica>,
    conversation: Conversation,
) -> Response<Forwarded> {
    let member = replica.member();
    let id = member.to_string();
    let name = replica.name().map_or_else(|| id.clone(), |name| name.to_string());
    for (header, text) in [(REPLICA, name), (REPLICA_ID, id)] {
        if let Ok(value) = HeaderValue::try_from(text) {
            response.headers_mut().insert(header, value);
        }
    }
    let watcher = conversation.on_response(member, response.status(), response.headers());
    let judge = Judge::new(replica, method, response.status(), response.headers());
    let mut response = response.map(Forwarded::new);
    response.body_mut().judge = Some(judge);
    response.body_mut().watcher = watcher;
    response
}
