//! Learns from a server's own answers where its clients sign in with OAuth.
//!
//! ```text
//! 401 ──resource_metadata──► the resource's metadata (RFC 9728)
//!     ──authorization_servers──► the issuer's metadata (RFC 8414) ──► its endpoints
//! ```
//! A server may publish the metadata of an issuer elsewhere, whose paths mean nothing here.

use std::collections::VecDeque;

use hyper::header::WWW_AUTHENTICATE;
use hyper::{HeaderMap, Method, Uri};
use serde_json::Value;

/// Paths, and names of the server, that are remembered for a service. The oldest is forgotten.
const ENTRIES_MAX: usize = 64;
const DOCUMENTS: [&str; 3] = [
    "/.well-known/oauth-protected-resource",
    "/.well-known/oauth-authorization-server",
    "/.well-known/openid-configuration",
];
const ENDPOINTS: [(&str, Step); 4] = [
    ("authorization_endpoint", Step::Page),
    ("token_endpoint", Step::Post),
    ("registration_endpoint", Step::Post),
    ("revocation_endpoint", Step::Post),
];

/// A request that is part of signing in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// A GET of metadata.
    Metadata,
    /// A GET or POST of the page that asks the user.
    Page,
    /// A POST to another endpoint.
    Post,
}

/// What one server has said about signing in.
#[derive(Debug, Default)]
pub struct SignIn {
    paths: VecDeque<(String, Step)>,
    /// The hosts and ports by which the server has called itself.
    authorities: VecDeque<String>,
}

impl SignIn {
    /// Returns the step that a request is. Paths match in one spelling only.
    pub fn step(&self, method: &Method, uri: &Uri) -> Option<Step> {
        let named = self.paths.iter().filter(|(path, _)| path == uri.path()).map(|(_, step)| *step);
        let usual = is_well_known(uri.path()).then_some(Step::Metadata);
        usual.into_iter().chain(named).find(|step| match step {
            Step::Metadata => method == Method::GET && uri.query().is_none(),
            Step::Page => method == Method::GET || method == Method::POST,
            Step::Post => method == Method::POST,
        })
    }

    /// Notes the headers of a 401.
    pub fn on_challenge(&mut self, headers: &HeaderMap) {
        for challenge in headers.get_all(WWW_AUTHENTICATE) {
            if let Ok(challenge) = challenge.to_str()
                && let Some((_, rest)) = challenge.split_once("resource_metadata=")
                && let Some(url) = rest.trim_start_matches('"').split(['"', ',', ' ']).next()
                && let Ok(url) = url.parse()
            {
                remember(&mut self.paths, (path_in_service(&url).to_owned(), Step::Metadata));
            }
        }
    }

    /// Notes the answer to [`Step::Metadata`], and returns whether it is metadata.
    pub fn on_metadata(&mut self, body: &[u8]) -> bool {
        let document: Value = serde_json::from_slice(body).unwrap_or_default();
        let url = |value: &Value| value.as_str()?.parse::<Uri>().ok();
        if let Some(authority) = url(&document["resource"]).as_ref().and_then(Uri::authority) {
            remember(&mut self.authorities, authority.to_string());
        }
        let issuers = document["authorization_servers"].as_array().into_iter().flatten();
        for issuer in issuers.filter_map(url) {
            if self.is_own(&issuer) {
                // OpenID Connect puts its metadata below the issuer's path.
                let base = path_in_service(&issuer).trim_end_matches('/');
                remember(&mut self.paths, (format!("{base}{}", DOCUMENTS[2]), Step::Metadata));
            }
        }
        for (key, step) in ENDPOINTS {
            // A path that needs a query to be this endpoint is something else without it.
            if let Some(url) = url(&document[key]).filter(|it| it.query().is_none())
                && self.is_own(&url)
            {
                remember(&mut self.paths, (path_in_service(&url).to_owned(), step));
            }
        }
        document["resource"].is_string() || document["issuer"].is_string()
    }

    fn is_own(&self, url: &Uri) -> bool {
        let Some(authority) = url.authority() else { return false };
        if self.authorities.is_empty() {
            // MCP 2025-03-26 has no metadata of the resource. Clients call a forwarded port.
            return ["localhost", "127.0.0.1", "[::1]"].contains(&authority.host());
        }
        self.authorities.iter().any(|own| authority == own)
    }
}

/// The path of a resource or issuer may follow, but nothing that could lead out of the folder.
fn is_well_known(path: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.~@:".contains(&byte);
    DOCUMENTS.iter().filter_map(|name| path.strip_prefix(name)).any(|rest| {
        (rest.is_empty() || rest.starts_with('/'))
            && rest.bytes().all(is_plain)
            && !rest.contains("/.")
    })
}

/// Returns a URL's path without the gateway's `/@PEER/SERVICE`.
fn path_in_service(url: &Uri) -> &str {
    let path = url.path();
    if !path.starts_with("/@") {
        return path;
    }
    path.match_indices('/').nth(2).map_or("/", |(at, _)| &path[at..])
}

fn remember<T: PartialEq>(all: &mut VecDeque<T>, entry: T) {
    all.retain(|known| *known != entry);
    all.truncate(ENTRIES_MAX - 1);
    all.push_front(entry);
}
