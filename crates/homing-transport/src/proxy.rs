//! Reaches relays through `HTTPS_PROXY`.
//!
//! UDP is not proxied, nor is a relay that this node serves.
//! Not here: the variables and the tunnel itself ([`homing_http`]).

use std::fmt;

use homing_http::{NoProxy, Proxies, Scheme};
use homing_types::RelayRef;

use crate::error::TransportError;
use crate::relay_book::RelayBook;

/// An HTTP proxy and the hosts that bypass it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy(Proxies);

impl Proxy {
    /// Parses `http://[USER:PASSWORD@]HOST[:PORT]` and a `NO_PROXY` list.
    ///
    /// # Errors
    /// Returns a message for the user, which never contains the password.
    pub fn new(url: &str, except: &str) -> Result<Self, String> {
        let proxy = homing_http::Proxy::parse(url).map_err(|e| e.to_string())?;
        Ok(Self(Proxies::single(proxy, NoProxy::parse(except))))
    }

    /// Returns the proxy for a node's relays. An unusable one is an error only if a relay needs it.
    pub fn for_relays(
        proxies: &Proxies,
        relays: &[RelayRef],
    ) -> Result<Option<Self>, TransportError> {
        for url in relays.iter().filter_map(|relay| relay.url.parse::<url::Url>().ok()) {
            let (host, port) = (url.host_str(), url.port_or_known_default());
            proxies.route(Scheme::Https, host.unwrap_or_default(), port.unwrap_or_default())?;
        }
        Ok(Self::of(proxies.clone()))
    }

    pub(crate) fn of(proxies: Proxies) -> Option<Self> {
        matches!(proxies.https(), Some(Ok(_))).then_some(Self(proxies))
    }
}

/// `host:port`; never the password.
impl fmt::Display for Proxy {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.https().and_then(Result::ok).map_or(Ok(()), |proxy| proxy.fmt(out))
    }
}

/// Returns the proxy through which a host is reached, if any.
pub(crate) fn route<'b>(
    book: &'b RelayBook,
    host: &str,
    port: u16,
) -> Option<&'b homing_http::Proxy> {
    let proxy = book.proxy.as_ref().filter(|_| !book.is_own_listener(host, port))?;
    proxy.0.route(Scheme::Https, host, port).ok()?
}
