//! The two cases in which a server exposed under a path can direct a peer to a path outside it.
//!
//! * It redirects the exposed path to itself with or without a trailing slash (`/mcp` to `/mcp/`). Peers
//!   see both as `/`, so the root must follow the server, or the redirect would loop.
//! * The exposed path is an MCP HTTP+SSE stream (`/sse`), whose first event holds the URL for messages
//!   (`/messages/?session_id=1`). That peer may POST to exactly that URL while the stream is open.

use std::sync::{Arc, OnceLock, Weak};

use homing_mcp::endpoint::EndpointReader;
use homing_types::NodeId;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Either};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, LOCATION};
use hyper::{Method, Request, Response, Uri};
use parking_lot::Mutex;
use url::{Position, Url};

use super::query::FixedQuery;

/// The server's response body. The second variant is scanned for an endpoint event, or masked.
pub(super) type UpstreamBody = Either<Incoming, BoxBody<Bytes, hyper::Error>>;

/// The paths that one exposed server has announced.
#[derive(Default)]
pub(super) struct AnnouncedPaths(Mutex<State>);

#[derive(Default)]
struct State {
    root: Option<String>,
    /// Each entry is owned by an open response, so the limit on connections bounds the list.
    endpoints: Vec<Weak<OnceLock<Endpoint>>>,
}

struct Endpoint {
    peer: NodeId,
    /// The path and query that the peer will request.
    public: String,
    upstream: String,
}

/// A request for the root of a service that is exposed under a path.
pub(super) struct RootRequest {
    peer: NodeId,
    upstream: Url,
    is_get: bool,
}

impl AnnouncedPaths {
    /// Applies announced paths to `request`, which the peer sent for `public`.
    pub(super) fn reroute<B>(
        &self,
        peer: NodeId,
        public: &Uri,
        query: Option<&FixedQuery>,
        request: &mut Request<B>,
    ) -> Option<RootRequest> {
        // A service at its server's root has no path outside it.
        if request.uri().path() == public.path() {
            return None;
        }

        let (state, wanted) = (self.0.lock(), public.path_and_query()?.as_str());
        if request.method() == Method::POST {
            // An endpoint may repeat the owner's key, which the peer has only seen masked.
            let fixed = |text: &str| query?.apply(&text.parse().ok()?).ok();
            let is_wanted =
                |it: &str| it == wanted || fixed(it).is_some_and(|it| Some(it) == fixed(wanted));
            for slot in state.endpoints.iter().filter_map(Weak::upgrade) {
                if let Some(endpoint) = slot.get()
                    && endpoint.peer == peer
                    && is_wanted(&endpoint.public)
                {
                    set_path(request, &endpoint.upstream);
                    return None;
                }
            }
        }

        if public.path() != "/" {
            return None;
        }
        if let Some(root) = &state.root {
            set_path(request, &wanted.replacen('/', root, 1));
        }
        let upstream = request.uri().to_string().parse().ok()?;
        Some(RootRequest { peer, upstream, is_get: request.method() == Method::GET })
    }

    /// Records the path that a response to the root announces, if any.
    pub(super) fn observe(
        &self,
        root: Option<RootRequest>,
        response: Response<Incoming>,
    ) -> Response<UpstreamBody> {
        let Some(root) = root else { return response.map(Either::Left) };
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let mut state = self.0.lock();
        if response.status().is_redirection()
            && let Some(Ok(to)) = header(LOCATION).map(|to| root.upstream.join(to))
            && to.path().trim_end_matches('/') == root.upstream.path().trim_end_matches('/')
        {
            state.root = Some(to.path().to_owned());
        }
        if !root.is_get || !header(CONTENT_TYPE).is_some_and(|t| t.starts_with("text/event-stream"))
        {
            return response.map(Either::Left);
        }
        let slot = Arc::new(OnceLock::new());
        state.endpoints.retain(|slot| slot.strong_count() > 0);
        state.endpoints.push(Arc::downgrade(&slot));
        response.map(|body| Either::Right(root.watch(body, slot)))
    }
}

impl RootRequest {
    /// Passes `body` through, filling `slot` if its first event is an endpoint.
    fn watch(self, body: Incoming, slot: Arc<OnceLock<Endpoint>>) -> BoxBody<Bytes, hyper::Error> {
        let mut reader = EndpointReader::default();
        let watched = body.map_frame(move |frame| {
            let url = frame.data_ref().and_then(|bytes| reader.push(bytes));
            if let Some(endpoint) = url.and_then(|url| self.endpoint(&url)) {
                slot.get_or_init(|| endpoint);
            }
            frame
        });
        watched.boxed()
    }

    /// Resolves an announced URL. Its host is ignored: requests go only to the exposed server.
    fn endpoint(&self, announced: &str) -> Option<Endpoint> {
        let resolve = |base: &Url| {
            Some(base.join(announced).ok()?[Position::BeforePath..Position::AfterQuery].to_owned())
        };
        let public = resolve(&self.upstream.join("/").ok()?)?;
        Some(Endpoint { peer: self.peer, public, upstream: resolve(&self.upstream)? })
    }
}

pub(super) fn set_path<B>(request: &mut Request<B>, path_and_query: &str) {
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = path_and_query.parse().ok();
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
}
