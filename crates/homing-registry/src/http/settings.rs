//! Operator settings for the HTTP server.

use std::net::SocketAddr;
use std::time::Duration;

use homing_types::rate::Rate;
use url::Url;

use homing_http::address_range::AddressRange;

/// HTTP server settings. The defaults suit a registry exposed to the internet.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The base URL shown in catalogues, without a trailing slash.
    pub public_url: String,
    /// The display name in catalogues.
    pub title: String,
    /// Origins allowed by CORS. Default: none.
    pub cors_origins: Vec<String>,
    /// Proxies whose `X-Forwarded-For` is trusted. Default: none.
    pub trusted_proxies: Vec<AddressRange>,
    /// Hosts accepted besides `localhost`, IP addresses and the public URL. If this is empty (the
    /// default), a registry that is not on loopback accepts every host.
    pub allowed_hosts: Vec<String>,
    /// Whether a proxy on this host forwards requests, so that callers on loopback may be remote.
    pub has_local_proxy: bool,
    /// Whether only programs on this host can connect.
    pub is_host_only: bool,
    /// The tags of the members that anyone may see; `*` stands for all members. Default: none.
    pub published: Vec<String>,
    /// Optional request rate limit per client address.
    pub per_address: Option<Rate>,
    /// Optional update rate limit per signing key.
    pub per_key: Option<Rate>,
    /// Registries to follow and to search by their URLs.
    pub peers: Vec<Url>,
    /// Timeout for network lookups.
    pub resolve_timeout: Duration,
    /// Maximum concurrent requests.
    pub requests_max: usize,
    /// Maximum open connections.
    pub connections_max: usize,
    /// Maximum connections per address (or IPv6 /64), except for trusted proxies. Keep it below
    /// `subscribers_max` so that one client cannot use every event stream.
    pub connections_per_address_max: usize,
    /// Maximum concurrent event streams.
    pub subscribers_max: usize,
    /// Timeout for request headers and idle connections.
    pub head_timeout: Duration,
    /// Timeout for request bodies.
    pub body_timeout: Duration,
    /// Timeout for the start of a response.
    pub answer_timeout: Duration,
    /// Grace period for active requests at shutdown.
    pub drain_timeout: Duration,
    /// Interval for polling the database for changes.
    pub poll: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            public_url: "http://localhost:7400".into(),
            title: "Homing registry".into(),
            cors_origins: Vec::new(),
            trusted_proxies: Vec::new(),
            allowed_hosts: Vec::new(),
            has_local_proxy: false,
            is_host_only: false,
            published: Vec::new(),
            per_address: Some(Rate::new(100, 500)),
            per_key: Some(Rate::new(1, 30)),
            peers: Vec::new(),
            resolve_timeout: Duration::from_secs(3),
            requests_max: 512,
            connections_max: 4_096,
            connections_per_address_max: 128,
            subscribers_max: 256,
            head_timeout: Duration::from_secs(15),
            body_timeout: Duration::from_secs(10),
            answer_timeout: Duration::from_secs(30),
            drain_timeout: Duration::from_secs(10),
            poll: Duration::from_millis(500),
        }
    }
}

/// The client's socket address, which [`super::serve()`] adds to every request.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub SocketAddr);
