//! Rewrites a request for the exposed server: its URL, its host, and who it is from.

use homing_types::NodeId;
use hyper::header::{HOST, HeaderValue};
use hyper::http::uri::PathAndQuery;
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};

use super::{Answer, Proxy, error_response, no_header_file};
use crate::exposure::announced::RootRequest;
use crate::exposure::own_urls::CallerBase;
use crate::exposure::roots::FilteredBody;
use crate::exposure::secret::{self, SecretHeaders};
use crate::exposure::{headers, overrides};

/// What the response to a rewritten request depends on.
pub(super) struct Rewritten {
    pub(super) is_upgrade: bool,
    pub(super) caller: CallerBase,
    pub(super) mask: Option<Box<secret::Mask>>,
    pub(super) root: Option<RootRequest>,
}

impl Proxy {
    /// Makes a caller's request one for the target, or returns its refusal.
    pub(super) async fn rewrite(
        &self,
        request: &mut Request<FilteredBody>,
        peer: NodeId,
        identity: &headers::Identity,
    ) -> Result<Rewritten, Box<Answer>> {
        let invalid = |why: &str| error_response(StatusCode::BAD_REQUEST, "usage", why);
        let (public, caller) = (request.uri().clone(), CallerBase::of(request));
        let is_upgrade = self.prepare(request).map_err(invalid)?.is_some();
        let mask = self.introduce(request.headers_mut(), identity).await;
        let mask = mask.ok_or_else(no_header_file)?;
        let root = self.reroute(peer, &public, request).map_err(invalid)?;
        Ok(Rewritten { is_upgrade, caller, mask, root })
    }

    /// Adds the secret headers and returns their mask, or else adds the caller's identity. Returns
    /// `None` if the header file is unusable.
    async fn introduce(
        &self,
        fields: &mut HeaderMap,
        identity: &headers::Identity,
    ) -> Option<Option<Box<secret::Mask>>> {
        if !self.has_key() {
            // Only here: the owner of an API is not told the members' names and tags.
            identity.put(fields);
            return Some(None);
        }
        let headers = match &self.header_file {
            Some(file) => Box::pin(file.current()).await?,
            None => SecretHeaders::default(),
        };
        secret::request::add(&headers, fields);
        Some(Some(Box::new(secret::Mask::new(&headers).and(&self.keys))))
    }

    /// Returns whether requests carry the owner's credentials, in headers or in the URL.
    pub(super) fn has_key(&self) -> bool {
        self.header_file.is_some() || !self.keys.is_empty()
    }

    /// Applies the paths that the server has announced, and then the owner's query.
    fn reroute<B>(
        &self,
        peer: NodeId,
        public: &Uri,
        request: &mut Request<B>,
    ) -> Result<Option<RootRequest>, &'static str> {
        let root = self.announced.reroute(peer, public, self.query.as_ref(), request);
        if let Some(query) = &self.query {
            if overrides::names_path(request.headers()) {
                return Err("this service has a fixed query, so no header may name another URL");
            }
            *request.uri_mut() = query.apply(request.uri())?;
        }
        Ok(root)
    }

    /// Rewrites a request for the target and returns the requested upgrade.
    fn prepare(
        &self,
        request: &mut Request<FilteredBody>,
    ) -> Result<Option<HeaderValue>, &'static str> {
        if request.method() == Method::CONNECT {
            return Err("CONNECT is not supported: this service is not a proxy");
        }
        let uri = self.uri(request.uri())?;
        if let Some(local) = &self.local {
            local.translate(request)?;
        }
        // HTTP/2 names the host in the URI only.
        let host = request.uri().authority().and_then(|a| HeaderValue::from_str(a.as_str()).ok());
        *request.uri_mut() = uri;
        let headers = request.headers_mut();
        let wanted = headers::of_request(headers);
        if let Some(host) = host {
            headers.entry(HOST).or_insert(host);
        }
        Ok(wanted)
    }

    pub(super) fn uri(&self, asked: &Uri) -> Result<Uri, &'static str> {
        let path = asked.path_and_query().cloned();
        let mut path = path.unwrap_or_else(|| PathAndQuery::from_static("/"));
        if !self.own.base.is_empty() {
            // `*` means the whole server (RFC 9112 §3.2.4), of which only a part may be exposed.
            if leaves(path.path()) || (path == "*" && self.own.base != "/") {
                return Err("the path is outside the exposed URL");
            }
            // Many servers distinguish `/mcp` from `/mcp/`, so keep the exposed spelling.
            let below = match path.path() {
                "/" => path.as_str().replacen('/', &self.own.base, 1),
                _ => format!("{}{path}", self.own.base.trim_end_matches('/')),
            };
            path = below.parse().map_err(|_| "the path is invalid")?;
        }
        Uri::builder()
            .scheme(self.scheme.clone())
            .authority(self.server.authority.clone())
            .path_and_query(path)
            .build()
            .map_err(|_| "the path is invalid")
    }
}

/// Returns whether a path contains a `..` segment in any encoding.
pub(super) fn leaves(path: &str) -> bool {
    let plain = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    // Some servers treat everything after `;` as a parameter (RFC 3986 §3.3).
    let bare = |segment: &str| segment.split(';').next() == Some("..");
    plain.split(['/', '\\']).any(bare)
}
