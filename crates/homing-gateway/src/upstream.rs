//! Sends requests to peers, and again for as long as their [`crate::Call`] says so.
//!
//! Not here: which kept stream will do ([`crate::kept`]), and how far a lost request has come
//! ([`crate::failure`]).

use std::sync::Arc;

use homing_api::ApiError;
use homing_retry::Fate;
use homing_types::NodeId;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tracing::debug;

use crate::affinity::{self, Affinities, Conversation};
use crate::answer::{Answer, Place, Sent};
use crate::connection::{Connection, Form};
use crate::early::EarlyStream;
use crate::exchange::{Aim, Exchange, note_farewell};
use crate::failure::{Failure, fate_of};
use crate::forwarded::Forwarded;
use crate::kept::{KeptStreams, Key};
use crate::mesh::Mesh;
use crate::received::Received;
use crate::target::{Peer, Target};
use crate::tunnel::Tie;

/// The client side of the gateway.
#[derive(Clone)]
pub(crate) struct Upstream {
    pub(crate) mesh: Arc<dyn Mesh>,
    pub(crate) kept: Arc<KeptStreams>,
    /// Whether a lost MCP session is replaced without its client's knowledge.
    pub(crate) moves_sessions: bool,
    /// Present if the requests come from one tunnel.
    tie: Option<Arc<Tie>>,
    affinities: Arc<Affinities>,
}

impl Upstream {
    pub(crate) fn new(mesh: Arc<dyn Mesh>) -> Self {
        let kept = Arc::new(KeptStreams::new(mesh.clone()));
        Self { mesh, kept, moves_sessions: true, tie: None, affinities: Arc::default() }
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
        if Conversation::concerns(&exchange) {
            return Box::pin(affinity::send(self, &self.affinities, &mut exchange)).await;
        }
        let answer = self.send(&mut exchange, Aim::Any).await.map_err(|failure| failure.error)?;
        Ok(answer.into_response(&exchange.head.method))
    }

    /// Sends a request, and again while that is harmless and may help.
    pub(crate) async fn send(&self, exchange: &mut Exchange<'_>, aim: Aim) -> Sent {
        exchange.aim(aim);
        let target = exchange.target;
        exchange.is_aside = match aim {
            Aim::Any => false,
            Aim::Member(_) if exchange.is_to_tag() => false,
            Aim::Member(member) | Aim::Holder(Place { member, endpoint: None }) => {
                Box::pin(self.instance(target, member)).await.is_none_or(|it| it.member != member)
            }
            Aim::Holder(place) => {
                Box::pin(self.instance(target, place.member)).await != Some(place)
            }
        };
        loop {
            let lost = match self.attempt(exchange).await {
                sent @ (Ok(Answer { fate: Some(fate), .. }) | Err(Failure { fate, .. })) => {
                    Box::pin(exchange.on_loss(fate, sent))
                }
                served => return served,
            };
            if let Some(sent) = lost.await {
                return sent;
            }
        }
    }

    /// Returns the run that takes new work for a name, or for this member of a tag.
    pub(crate) async fn instance(&self, target: &Target, member: NodeId) -> Option<Place> {
        let is_to_tag = matches!(target.peer, Peer::Tag(_));
        let peer = if is_to_tag { Peer::NodeId(member) } else { target.peer.clone() };
        self.kept.holder(peer).await.map(Place::from)
    }

    /// Sends a request once.
    async fn attempt(&self, exchange: &mut Exchange<'_>) -> Sent {
        let target = exchange.target;
        let (key, connection) = Box::pin(self.connection(exchange)).await?;
        let (response, connection) = match connection {
            Some(mut connection) => {
                debug!(was_kept = exchange.was_kept, "waiting for the host's response");
                (Box::pin(exchange.send(&mut connection)).await?, connection)
            }
            None => Box::pin(self.send_early(&key, exchange)).await?,
        };

        let fate = fate_of(&response, &exchange.head.method);
        if fate == Some(Fate::Unread) {
            return Err(Failure::unread(target));
        }

        let holder = connection.host.as_ref().map(|host| host.holder());
        // A daemon that has not read a body may be about to close the stream.
        let is_reusable = fate.is_none() || exchange.body.is_empty();
        if is_reusable && !exchange.is_aside {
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

        Ok(exchange.on_response(response, fate, holder))
    }

    /// Chooses the member if the target is a tag, and takes a kept stream or opens one. There is
    /// none for a request that is to be written while its stream opens.
    async fn connection(
        &self,
        exchange: &mut Exchange<'_>,
    ) -> Result<(Key, Option<Connection>), Failure> {
        let target = exchange.target;
        exchange.was_kept = false;
        if exchange.is_to_tag() {
            debug!("choosing a replica");
            exchange.call.prefer(self.tie.as_ref().and_then(|tie| tie.next_member()));
            let chosen = self.mesh.choose(target, &mut exchange.call).await;
            exchange.replica = Some(chosen.map_err(Failure::no_stream)?);
        }

        // A kept stream would lead to the host that takes new work, and not to this request's.
        if exchange.is_aside {
            let (key, connection) = Box::pin(self.open(exchange)).await?;
            return Ok((key, Some(connection)));
        }

        let key = exchange.key();
        let is_safe = exchange.is_safe();
        let mut turn = None;
        if exchange.call.may_reuse() {
            let mut kept = self.kept.take(&key, is_safe).await;
            if kept.is_none() && key.http2 {
                // One HTTP/2 connection serves many requests, so wait for one that is being opened.
                turn = self.kept.turn(&key).await;
                kept = self.kept.take(&key, is_safe).await;
            }
            if kept.is_some() {
                exchange.was_kept = true;
                return Ok((key, kept));
            }
        }

        // A tunnel has opened its first stream already.
        if self.tie.is_none() && exchange.may_go_early() {
            return Ok((key, None));
        }

        let (key, connection) = Box::pin(self.open(exchange)).await?;
        drop(turn);
        Ok((key, Some(connection)))
    }

    async fn open(&self, exchange: &mut Exchange<'_>) -> Result<(Key, Connection), Failure> {
        let target = exchange.target;
        let peer = exchange.key().peer();
        let first = match &self.tie {
            Some(tie) if !exchange.is_aside => {
                tie.take_first(&*self.mesh, &peer, &exchange.call).await
            }
            _ => None,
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

        // Other requests must not get this host, so its stream stays out of the pool.
        if exchange.is_aside {
            return Ok((key, connection));
        }

        self.kept.on_opened(&key, connection.host.as_ref());
        // An HTTP/2 connection is shared at once, since other requests may be waiting for it.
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

        // Both run together, so that the request can leave with the stream's header and save a
        // round trip.
        let sending = async { connection.send(request, Form::Origin).await.map_err(lost) };
        let (response, host) = tokio::try_join!(sending, opening)?;

        connection.host = host;
        note_farewell(&mut connection, &response);
        Ok((response.map(Received::unrecorded), connection))
    }
}
