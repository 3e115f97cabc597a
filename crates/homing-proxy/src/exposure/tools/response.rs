//! Watches and filters HTTP responses, and builds the responses to what was refused.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use homing_mcp::observe::{Framing, Observer, is_encoded};
use homing_streams::calls::{CallSource, Denial, Origin, Pending};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Bytes, Frame, SizeHint};
use hyper::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Response, StatusCode, Uri};
use tokio::sync::mpsc;

use super::feeds::Feed;
use super::judge::{self, joined, visibility};
use super::limits::REFUSALS_QUEUED_MAX;
use super::request::{Admission, Refusal, Refused};
use super::scope::Scope;
use super::sieve::{Sieve, events};
use super::strict::Doubt;
use crate::exposure::guard;
use crate::exposure::problem::problem;

pub(super) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The body that `forward` returned, or one that is watched, filtered or made here.
pub(crate) type ResponseBody<B> = Either<B, OwnBody>;
type OwnBody = UnsyncBoxBody<Bytes, BoxError>;

/// A request that has been forwarded.
pub(super) struct Exchange {
    pub(super) admission: Admission,
    pub(super) pending: Arc<Pending>,
    /// The event stream on which the responses travel instead.
    pub(super) feed: Option<Arc<Feed>>,
    pub(super) uri: Uri,
    pub(super) is_get: bool,
    pub(super) is_post: bool,
}

impl Exchange {
    pub(super) async fn complete<B>(
        self,
        mut response: Response<B>,
        scope: &Scope<'_>,
    ) -> Response<ResponseBody<B>>
    where
        B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
    {
        let Self { admission, pending, feed, uri, is_get, is_post } = self;
        let (status, declared) = (response.status(), Framing::declared(response.headers()));
        if let Some(feed) = feed {
            if let Some(refused) = admission.refused {
                feed.refusals.send(events(&refused.responses).into()).await.ok();
            }
            return response.map(Either::Left);
        }
        let is_bare = status == StatusCode::ACCEPTED || response.body().is_end_stream();
        let is_mcp = match declared {
            Some(Framing::Events) => true,
            _ if is_post => is_bare || declared.is_some(),
            _ => !is_get,
        };
        if admission.needs_mcp && status.is_success() && !is_mcp {
            let why = "there is no MCP server at this path, and your rule allows only tools";
            return own(problem(StatusCode::NOT_FOUND, "not_found", why)).map(Either::Right);
        }
        if is_get && admission.needs_mcp {
            return pass(response, is_get, &uri, scope);
        }
        if admission.is_judged && declared.is_some() && is_encoded(response.headers()) {
            return compressed().map(Either::Right);
        }
        let framing = Framing::of(response.headers());
        pending.on_status(status, framing.is_some());
        let mut refusals = Vec::new();
        if let Some(refused) = admission.refused.filter(|_| status.is_success()) {
            if framing.is_none() || is_bare {
                return refuse_messages(refused).map(Either::Right);
            }
            refusals = refused.responses;
        }
        let Some(framing) = framing.filter(|_| admission.is_judged || !pending.is_empty()) else {
            return response.map(Either::Left);
        };
        let mut observer = Observer::new(framing);
        let watcher = move |bytes: &[u8]| observer.push(bytes, |seen| pending.on_message(seen));
        if !admission.is_judged {
            return response.map(|body| Either::Right(Watched { body, watcher }.boxed_unsync()));
        }
        // A server may answer any request with a list, if the client gives two the same ID.
        mark_filtered(response.headers_mut());
        response.map(|body| {
            let mut body = Filtered::new(Watched { body, watcher }, framing, &uri, scope);
            body.refusals = refusals;
            Either::Right(body.boxed_unsync())
        })
    }
}

/// Passes on a response that answers no call. An event stream may come to carry some.
pub(super) fn pass<B>(
    mut response: Response<B>,
    is_get: bool,
    uri: &Uri,
    scope: &Scope<'_>,
) -> Response<ResponseBody<B>>
where
    B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
{
    if !is_get || Framing::declared(response.headers()) != Some(Framing::Events) {
        return response.map(Either::Left);
    }
    match (scope.calls.permit().names_tools(), is_encoded(response.headers())) {
        (true, true) => return compressed().map(Either::Right),
        (false, true) => return response.map(Either::Left),
        (true, false) => mark_filtered(response.headers_mut()),
        (false, false) => {}
    }
    let (refusals, inserted) = mpsc::channel(REFUSALS_QUEUED_MAX);
    let watcher = scope.state.feeds.clone().watcher(scope.peer, uri.clone(), refusals);
    response.map(|body| {
        let mut body = Filtered::new(Watched { body, watcher }, Framing::Events, uri, scope);
        body.inserted = Some(inserted);
        Either::Right(body.boxed_unsync())
    })
}

/// Removes what describes the server's own bytes, and keeps caches from storing this caller's.
fn mark_filtered(headers: &mut HeaderMap) {
    headers.remove(CONTENT_LENGTH);
    let validators = ["etag", "last-modified", "content-digest", "repr-digest"];
    for name in validators.into_iter().chain(["expires", "cdn-cache-control", "surrogate-control"])
    {
        headers.remove(name);
    }
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-store, no-transform"));
}

/// Answers a request of which nothing was forwarded.
pub(super) async fn refuse(
    refusal: Refusal,
    origin: &mut Origin,
    feed: Option<Arc<Feed>>,
) -> Response<OwnBody> {
    match (refusal, feed) {
        (Refusal::Plain(denial), _) => own(guard::Refusal::from(denial).into_unprocessed()),
        (Refusal::Messages(refused), Some(feed)) => {
            feed.refusals.send(events(&refused.responses).into()).await.ok();
            with_denial(StatusCode::ACCEPTED, refused.denial, String::new())
        }
        (Refusal::Messages(refused), None) => guard::unprocessed(refuse_messages(refused)),
        (Refusal::Doubt(doubt, body), _) => {
            let (denial, response) = judge::refuse(doubt, judge::observe(&body), origin);
            let status = match doubt {
                Doubt::Size => StatusCode::PAYLOAD_TOO_LARGE,
                Doubt::Encoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
                Doubt::Busy => StatusCode::TOO_MANY_REQUESTS,
                _ => StatusCode::BAD_REQUEST,
            };
            with_denial(status, denial, response)
        }
    }
}

/// Sends JSON-RPC errors with status 200, because some clients end the session at any other.
fn refuse_messages(refused: Refused) -> Response<OwnBody> {
    let Refused { denial, responses, is_array } = refused;
    if responses.is_empty() {
        return own(guard::Refusal::from(denial).into_response());
    }
    with_denial(StatusCode::OK, denial, joined(&responses, is_array))
}

/// Builds a response that has the headers of a refusal.
fn with_denial(status: StatusCode, denial: Denial, json: String) -> Response<OwnBody> {
    let mut response = guard::Refusal::from(denial).into_response().map(|_| Full::from(json));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    own(response)
}

fn compressed() -> Response<OwnBody> {
    let why = "the server compressed its response unasked, so rules for tools cannot be applied";
    own(problem(StatusCode::BAD_GATEWAY, "target_broken", why))
}

fn own(response: Response<Full<Bytes>>) -> Response<OwnBody> {
    response.map(|body| body.map_err(BoxError::from).boxed_unsync())
}

/// A body that is shown to a watcher as it passes.
struct Watched<B, W> {
    body: B,
    watcher: W,
}

impl<B: Body<Data = Bytes> + Unpin, W: FnMut(&[u8]) + Unpin> Body for Watched<B, W> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            (this.watcher)(&data[..]);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A body without the tools that the caller may not see, and with the refusals that belong in it.
struct Filtered<B> {
    /// `None` once it has ended.
    body: Option<B>,
    framing: Framing,
    sieve: Sieve,
    source: Arc<CallSource>,
    path: String,
    /// The responses to the refused part of the batch.
    refusals: Vec<String>,
    /// The refusals of other requests.
    inserted: Option<mpsc::Receiver<Bytes>>,
}

impl<B> Filtered<B> {
    fn new(body: B, framing: Framing, uri: &Uri, scope: &Scope<'_>) -> Self {
        Self {
            body: Some(body),
            framing,
            sieve: Sieve::new(framing),
            source: scope.calls.clone(),
            path: uri.path().to_owned(),
            refusals: Vec::new(),
            inserted: None,
        }
    }

    fn finish(&mut self) -> Bytes {
        self.body = None;
        let rest = self.sieve.finish(visibility(&self.source, Some(self.path.as_str())));
        if self.refusals.is_empty() {
            return rest.into();
        }
        merged(&String::from_utf8_lossy(&rest), std::mem::take(&mut self.refusals)).into()
    }
}

/// Adds responses to those in a JSON body.
pub(super) fn merged(body: &str, mut responses: Vec<String>) -> String {
    let body = body.trim();
    let theirs = body.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(body);
    if !theirs.trim().is_empty() {
        responses.insert(0, theirs.to_owned());
    }
    joined(&responses, true)
}

impl<B: Body<Data = Bytes> + Unpin> Body for Filtered<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = self.get_mut();
        let data = |bytes: Bytes| Poll::Ready(Some(Ok(Frame::data(bytes))));
        if this.framing == Framing::Events && !this.refusals.is_empty() {
            return data(events(&std::mem::take(&mut this.refusals)).into());
        }
        while let Some(body) = &mut this.body {
            if this.sieve.is_between_units()
                && let Some(inserted) = &mut this.inserted
                && let Poll::Ready(Some(bytes)) = inserted.poll_recv(cx)
            {
                return data(bytes);
            }
            let bytes = match ready!(Pin::new(body).poll_frame(cx)).map(|f| f.map(Frame::into_data))
            {
                Some(Ok(Ok(chunk))) => match visibility(&this.source, Some(this.path.as_str())) {
                    // The refusals can only be added to a body that is held.
                    None if !this.refusals.is_empty() => {
                        this.sieve.push(chunk, Some(|_: &str| true))
                    }
                    shows => this.sieve.push(chunk, shows),
                },
                Some(Ok(Err(trailers))) if this.sieve.is_empty() => {
                    return Poll::Ready(Some(Ok(trailers)));
                }
                Some(Ok(Err(_))) | None => this.finish(),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
            };
            if !bytes.is_empty() {
                return data(bytes);
            }
        }
        Poll::Ready(None)
    }
}
