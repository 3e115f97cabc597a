//! Watches and filters HTTP responses, and builds the responses to what was refused.

use std::sync::Arc;

use homing_mcp::message::Message;
use homing_mcp::observe::{Framing, Observer, Seen, is_encoded};
use homing_mcp::rules::strict::Doubt;
use homing_mcp::rules::{events, joined};
use homing_streams::calls::{Denial, Origin};
use http_body_util::{BodyExt, Either, Full};
use hyper::body::{Body, Bytes};
use hyper::header::{CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::dialogue::{Dialogue, Outbound};
use super::feeds::Feed;
use super::filtered::{Filtered, OwnBody, Watched, idle_events};
use super::judge;
use super::limits::{ANSWERS_QUEUED_MAX, DOCUMENT_BYTES_MAX};
use super::request::{Admission, Answered, Refusal};
use super::scope::Scope;
use crate::exposure::guard;
use crate::exposure::inspection::BoxError;
use crate::exposure::problem::problem;

/// The body that `forward` returned, or one that is watched, filtered or made here.
pub(crate) type ResponseBody<B> = Either<B, OwnBody>;

/// The messages of a response that the bridge or the screen for tasks has read already. Each is
/// added before its bytes pass.
#[derive(Default)]
pub(crate) struct KnownMessages(Mutex<Vec<Seen>>);

impl KnownMessages {
    /// Keeps what was seen of a message, and returns its text.
    pub(crate) fn add(&self, message: Message) -> String {
        self.push(Seen { bytes: message.line.len() as u64, ..*message.seen });
        message.line
    }

    pub(crate) fn push(&self, seen: Seen) {
        self.0.lock().push(seen);
    }
}

/// What is kept of a request's head.
pub(super) struct Head {
    pub(super) method: Method,
    pub(super) uri: Uri,
}

impl Head {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        Self { method: request.method().clone(), uri: request.uri().clone() }
    }

    fn outbound(&self, framing: Framing, dialogue: Arc<Dialogue>, scope: &Scope<'_>) -> Outbound {
        Outbound::new(framing, dialogue, scope.calls.clone(), Some(self.uri.path().to_owned()))
    }
}

/// A request that has been forwarded.
pub(super) struct Exchange {
    pub(super) head: Head,
    pub(super) admission: Admission,
    pub(super) dialogue: Arc<Dialogue>,
    /// The event stream on which the responses travel instead.
    pub(super) feed: Option<Arc<Feed>>,
    /// Whether it is a call in A2A's REST binding.
    pub(super) is_rest: bool,
}

impl Exchange {
    pub(super) async fn complete<B>(
        self,
        response: Response<B>,
        scope: &Scope<'_>,
    ) -> Response<ResponseBody<B>>
    where
        B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
    {
        let Self { head, admission, .. } = &self;
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED {
            scope.state.sign_in.lock().on_challenge(response.headers());
        }

        // In HTTP+SSE, the client expects every response on its event stream, and so also ours.
        if let Some(feed) = &self.feed {
            if let Some(answered) = &admission.answered {
                feed.answers.send(events(&answered.responses).into()).await.ok();
            }
            return response.map(Either::Left);
        }

        if let Some(trial) = &self.dialogue.trial {
            trial.on_status(status);
        }
        if admission.needs_metadata && status.is_success() {
            return metadata(response.map(B::boxed_unsync), scope).await.map(Either::Right);
        }

        // A rule for tools must not open a web page, so the response has to look like MCP's.
        let is_mcp = match Framing::declared(response.headers()) {
            Some(Framing::Events) => true,
            declared if head.method == Method::POST => is_bare(&response) || declared.is_some(),
            _ => head.method != Method::GET,
        };
        if admission.needs_mcp && status.is_success() && !is_mcp {
            return not_found("there is no MCP server at this path").map(Either::Right);
        }

        if head.method != Method::GET || admission.is_judged || self.is_rest {
            return self.pass_responses(response, scope).await;
        }

        // The handshake has promised news of the caller's tools, also for a server that sends none.
        let is_declined = scope.signs.listens && status == StatusCode::METHOD_NOT_ALLOWED;
        if is_declined && scope.calls.permit().names_tools() {
            let stream = event_stream(idle_events());
            return pass_events(stream, &self.head, self.dialogue, scope).map(Either::Right);
        }
        pass(response, &self.head, || self.dialogue, scope)
    }

    /// Passes on the responses to the request's own messages.
    async fn pass_responses<B>(
        self,
        mut response: Response<B>,
        scope: &Scope<'_>,
    ) -> Response<ResponseBody<B>>
    where
        B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
    {
        let Self { head, admission, dialogue, .. } = self;
        let known = response.extensions_mut().remove::<Arc<KnownMessages>>();
        let framing = Framing::of(response.headers());

        // Rules cannot be applied to a compressed response, so it must not reach the caller.
        if admission.is_judged && framing != Framing::declared(response.headers()) {
            return compressed().map(Either::Right);
        }

        dialogue.pending.on_status(response.status(), framing.is_some());

        // The answers to the messages that were left out of a batch join the server's, or stand
        // alone if it has sent none.
        let mut answers = Vec::new();
        if response.status().is_success()
            && let Some(answered) = admission.answered
        {
            if framing.is_none() || is_bare(&response) {
                return answer_messages(answered).map(Either::Right);
            }
            answers = answered.responses;
        }

        let Some(framing) = framing else { return response.map(Either::Left) };

        // Without judged messages or subscriptions nothing changes, so the bytes are only watched.
        let subscribes = dialogue.listeners.lock().has_subscriptions();
        if !admission.is_judged && !subscribes {
            if !dialogue.awaits_response() {
                return response.map(Either::Left);
            }
            let mut observer = Observer::new(framing);
            let watcher = move |bytes: &[u8]| match &known {
                Some(known) => known.0.lock().drain(..).for_each(|seen| dialogue.on_output(&seen)),
                None => observer.push(bytes, |seen| dialogue.on_output(&seen)),
            };
            return response.map(|body| Either::Right(Watched { body, watcher }.boxed_unsync()));
        }

        let outbound = head.outbound(framing, dialogue.clone(), scope);
        let mut response = response.map(|body| {
            let mut body = Filtered::new(body.boxed_unsync(), framing, outbound);
            body.answers = answers;
            body.boxed_unsync()
        });
        // A server may answer any request with a list, if the client gives two the same ID.
        mark_filtered(response.headers_mut());
        if subscribes && framing == Framing::Json {
            response = subscription(response, &head, dialogue, scope).await;
        }
        response.map(Either::Right)
    }
}

fn is_bare(response: &Response<impl Body>) -> bool {
    response.status() == StatusCode::ACCEPTED || response.body().is_end_stream()
}

/// Passes on a response that answers no call. An event stream may come to carry some.
pub(super) fn pass<B>(
    response: Response<B>,
    head: &Head,
    dialogue: impl FnOnce() -> Arc<Dialogue>,
    scope: &Scope<'_>,
) -> Response<ResponseBody<B>>
where
    B: Body<Data = Bytes, Error = BoxError> + Send + Unpin + 'static,
{
    let headers = response.headers();
    if head.method != Method::GET || Framing::declared(headers) != Some(Framing::Events) {
        response.map(Either::Left)
    } else if !is_encoded(headers) {
        pass_events(response.map(B::boxed_unsync), head, dialogue(), scope).map(Either::Right)
    } else if scope.calls.permit().names_tools() {
        compressed().map(Either::Right)
    } else {
        response.map(Either::Left)
    }
}

fn pass_events(
    mut response: Response<OwnBody>,
    head: &Head,
    dialogue: Arc<Dialogue>,
    scope: &Scope<'_>,
) -> Response<OwnBody> {
    response.extensions_mut().remove::<Arc<KnownMessages>>();
    if scope.calls.permit().names_tools() {
        mark_filtered(response.headers_mut());
    }
    let mut outbound = head.outbound(Framing::Events, dialogue.clone(), scope);
    if scope.signs.listens {
        response.headers_mut().remove(CONTENT_LENGTH);
        dialogue.listeners.lock().on_session();
        outbound.sieve.observe();
    }
    let (answers, inserted) = mpsc::channel(ANSWERS_QUEUED_MAX);
    let watcher =
        scope.state.feeds.clone().watcher(scope.peer, head.uri.clone(), dialogue, answers);
    response.map(|body| {
        let watched = Watched { body, watcher }.boxed_unsync();
        let mut body = Filtered::new(watched, Framing::Events, outbound);
        body.inserted = Some(inserted);
        body.has_listeners = true;
        body.boxed_unsync()
    })
}

/// Serves a subscription if the sieve has put an acknowledgement in place of the server's refusal.
async fn subscription(
    response: Response<OwnBody>,
    head: &Head,
    dialogue: Arc<Dialogue>,
    scope: &Scope<'_>,
) -> Response<OwnBody> {
    let Some(response) = read_document(response).await else { return unreadable() };
    if !dialogue.listeners.lock().has_own_subscription() {
        return own(response.map(Full::from));
    }
    let outbound = head.outbound(Framing::Events, dialogue, scope);
    let mut body = Filtered::new(idle_events(), Framing::Events, outbound);
    body.answers.push(String::from_utf8_lossy(response.body()).into_owned());
    event_stream(body.boxed_unsync())
}

/// Passes on OAuth metadata, and learns from it. Some servers answer any path with their home page.
async fn metadata(response: Response<OwnBody>, scope: &Scope<'_>) -> Response<OwnBody> {
    match read_document(response).await {
        Some(response) if scope.state.sign_in.lock().on_metadata(response.body()) => {
            own(response.map(Full::from))
        }
        _ => not_found("there is no OAuth metadata at this path"),
    }
}

async fn read_document(response: Response<OwnBody>) -> Option<Response<Vec<u8>>> {
    let (head, mut body) = response.into_parts();
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        bytes.extend_from_slice(&frame.ok()?.into_data().unwrap_or_default());
        if bytes.len() > DOCUMENT_BYTES_MAX {
            return None;
        }
    }
    Some(Response::from_parts(head, bytes))
}

fn event_stream(body: OwnBody) -> Response<OwnBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    mark_filtered(response.headers_mut());
    response
}

/// Removes what describes the server's own bytes, and keeps caches from storing this caller's.
pub(crate) fn mark_filtered(headers: &mut HeaderMap) {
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
        (Refusal::Messages(answered), Some(feed)) => {
            feed.answers.send(events(&answered.responses).into()).await.ok();
            json(StatusCode::ACCEPTED, answered.denial, String::new())
        }
        (Refusal::Messages(answered), None) if answered.denial.is_some() => {
            guard::unprocessed(answer_messages(answered))
        }
        (Refusal::Messages(answered), None) => answer_messages(answered),
        (Refusal::Doubt(doubt, body), _) => {
            let (denial, response) = judge::refuse(doubt, judge::observe(&body), origin);
            let status = match doubt {
                Doubt::Size => StatusCode::PAYLOAD_TOO_LARGE,
                Doubt::Encoding => StatusCode::UNSUPPORTED_MEDIA_TYPE,
                Doubt::Busy => StatusCode::TOO_MANY_REQUESTS,
                _ => StatusCode::BAD_REQUEST,
            };
            json(status, Some(denial), response)
        }
    }
}

/// Sends JSON-RPC errors with status 200, because some clients end the session at any other.
fn answer_messages(answered: Answered) -> Response<OwnBody> {
    let Answered { denial, responses, is_array } = answered;
    match denial {
        Some(denial) if responses.is_empty() => own(guard::Refusal::from(denial).into_response()),
        denial => json(StatusCode::OK, denial, joined(&responses, is_array)),
    }
}

/// Builds a response, with the headers of a refusal if there is a `denial`.
fn json(status: StatusCode, denial: Option<Denial>, text: String) -> Response<OwnBody> {
    let refusal = denial.map(|denial| guard::Refusal::from(denial).into_response());
    let mut response = refusal.unwrap_or_default().map(|_| Full::from(text));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    own(response)
}

fn not_found(why: &str) -> Response<OwnBody> {
    own(problem(StatusCode::NOT_FOUND, "not_found", why))
}

fn unreadable() -> Response<OwnBody> {
    let why = "the server's response to a subscription is truncated or too large";
    own(problem(StatusCode::BAD_GATEWAY, "target_broken", why))
}

fn compressed() -> Response<OwnBody> {
    let why = "the server compressed its response unasked, so rules for tools cannot be applied";
    own(problem(StatusCode::BAD_GATEWAY, "target_broken", why))
}

fn own(response: Response<Full<Bytes>>) -> Response<OwnBody> {
    response.map(|body| body.map_err(BoxError::from).boxed_unsync())
}
