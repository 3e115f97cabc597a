//! HTTP and TLS for the other crates: [`server`], [`client`], [`dial`], [`tls`] and the text of
//! [`metrics`]. Each caller brings its own limits and timeouts.
//!
//! [`Outbound`] decides how this process reaches hosts outside the mesh, and whose certificates it
//! trusts.
//!
//! ```text
//! Variables ──► Outbound ─┬─ Proxies ───── route(host) ──► direct, or CONNECT through a Proxy
//!                         └─ Authorities ─ Mozilla's + the system's + SSL_CERT_FILE, SSL_CERT_DIR
//! ```
//! Like the environment that they come from, the settings belong to the process: every client uses
//! [`Outbound::current`]. See `docs/reference/paths.md`. Not here: relay pins, and saving the variables.

pub mod address_range;
mod authorities;
pub mod client;
pub mod dial;
pub mod long_tokens;
pub mod metrics;
mod no_proxy;
mod proxies;
mod proxy;
pub mod raw_keys;
pub mod server;
pub mod tls;
mod variables;

use std::sync::{Arc, LazyLock};

use parking_lot::RwLock;
use tokio::io::{AsyncRead, AsyncWrite};

pub use authorities::{Authorities, AuthorityError, UnknownAuthority, foreign_name};
pub use no_proxy::NoProxy;
pub use proxies::{Proxies, Scheme, UnusableProxy};
pub use proxy::{ConnectError, Connection, Proxy, ProxyUrlError, connect};
pub use variables::{VARIABLES, Variables};

static CURRENT: LazyLock<RwLock<Outbound>> = LazyLock::new(|| {
    let authorities = Arc::new(Authorities::new(&Variables::of_process()));
    RwLock::new(Outbound {
        variables: Variables::default(),
        proxies: Proxies::default(),
        authorities,
    })
});

/// A byte stream in both directions.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The proxies and certificate authorities of a process.
#[derive(Clone, Debug)]
pub struct Outbound {
    /// The variables that the other fields come from.
    pub variables: Variables,
    /// The proxies, and the hosts that bypass them.
    pub proxies: Proxies,
    /// The trusted certificate authorities.
    pub authorities: Arc<Authorities>,
}

impl Outbound {
    /// Interprets the variables. An unusable value is reported when it is needed.
    #[must_use]
    pub fn new(variables: &Variables) -> Self {
        Self {
            variables: variables.clone(),
            proxies: Proxies::new(variables),
            authorities: Arc::new(Authorities::new(variables)),
        }
    }

    /// Returns the settings of this process. No proxy is used until [`Outbound::install`] is called.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.read().clone()
    }

    /// Makes these the settings of this process, for the clients that are created from now on.
    pub fn install(self) {
        *CURRENT.write() = self;
    }

    /// Returns the proxy for a host. No proxy could reach this machine's loopback addresses.
    ///
    /// # Errors
    /// Fails if the variable that applies does not name a usable proxy.
    pub fn route(
        &self,
        scheme: Scheme,
        host: &str,
        port: u16,
    ) -> Result<Option<&Proxy>, UnusableProxy> {
        if no_proxy::is_loopback(host) { Ok(None) } else { self.proxies.route(scheme, host, port) }
    }

    /// Starts building an HTTP client for `service`, which follows no redirects.
    ///
    /// # Errors
    /// As [`Outbound::route`].
    pub fn http_client(&self, service: &url::Url) -> Result<reqwest::ClientBuilder, UnusableProxy> {
        let scheme = if service.scheme() == "https" { Scheme::Https } else { Scheme::Http };
        let (host, port) = (service.host_str(), service.port_or_known_default());
        let keeps_addresses = service.scheme() == "https";
        let builder = reqwest::Client::builder()
            .dns_resolver(dial::Dial { keeps_addresses, ..dial::Dial::default() })
            .tls_backend_preconfigured(tls::client_config(self.authorities.clone(), &[]))
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        Ok(match self.route(scheme, host.unwrap_or_default(), port.unwrap_or_default())? {
            Some(proxy) => builder.proxy(proxy.for_reqwest()),
            None => builder,
        })
    }
}
