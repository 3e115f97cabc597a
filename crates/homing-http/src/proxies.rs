//! Chooses the proxy for a host.
//!
//! hyper-util's matcher is not used. It takes a value that it cannot parse for no proxy at all, and
//! does not say which variable it chose, which our errors name.

use crate::no_proxy::NoProxy;
use crate::proxy::{Proxy, ProxyUrlError};
use crate::variables::Variables;

/// The kind of traffic, which selects the variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// Plain HTTP requests: `HTTP_PROXY`, or else `ALL_PROXY`.
    Http,
    /// TLS and other tunnels: `HTTPS_PROXY`, or else `ALL_PROXY`.
    Https,
}

/// A variable that applies to a host but does not name a usable proxy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the proxy in {variable} cannot be used: {reason}")]
pub struct UnusableProxy {
    /// The variable; its value may hold a password and is not shown.
    pub variable: String,
    /// The problem with its value.
    pub reason: ProxyUrlError,
}

/// The proxy for each [`Scheme`], and the hosts that bypass them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies {
    http: Option<Result<Proxy, UnusableProxy>>,
    https: Option<Result<Proxy, UnusableProxy>>,
    except: NoProxy,
}

impl Proxies {
    /// Reads the proxy variables.
    #[must_use]
    pub fn new(variables: &Variables) -> Self {
        let first = |upper, lower| {
            let mut names = [upper, lower, "ALL_PROXY", "all_proxy"].into_iter();
            let (name, url) = names.find_map(|name| Some((name, variables.value(name)?)))?;
            let variable = variables.describe(name);
            Some(match Proxy::parse(url) {
                Ok(proxy) => Ok(proxy.named_by(variable)),
                Err(reason) => Err(UnusableProxy { variable, reason }),
            })
        };
        let except = variables.value("no_proxy").or(variables.value("NO_PROXY"));
        Self {
            http: first("HTTP_PROXY", "http_proxy"),
            https: first("HTTPS_PROXY", "https_proxy"),
            except: NoProxy::parse(except.unwrap_or_default()),
        }
    }

    /// Uses one proxy for everything but the hosts in `except`.
    #[must_use]
    pub fn single(proxy: Proxy, except: NoProxy) -> Self {
        Self { http: Some(Ok(proxy.clone())), https: Some(Ok(proxy)), except }
    }

    /// Returns the proxy for HTTPS, if one is set.
    #[must_use]
    pub fn https(&self) -> Option<Result<&Proxy, &UnusableProxy>> {
        self.https.as_ref().map(Result::as_ref)
    }

    /// Returns the proxy for a host, or `None` if the host is reached directly.
    ///
    /// # Errors
    /// Fails if the variable that applies does not name a usable proxy.
    pub fn route(
        &self,
        scheme: Scheme,
        host: &str,
        port: u16,
    ) -> Result<Option<&Proxy>, UnusableProxy> {
        let proxy = if scheme == Scheme::Http { &self.http } else { &self.https };
        let proxy = proxy.as_ref().filter(|_| !self.except.covers(host, port));
        proxy.map(|proxy| proxy.as_ref().map_err(Clone::clone)).transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::variables::tests::variables;

    #[test]
    fn an_unusable_proxy_matters_only_to_the_hosts_that_need_it() {
        let proxies = Proxies::new(&variables(&[
            ("ALL_PROXY", "socks5h://me:secret@p:1080"),
            ("http_proxy", "p:3128"),
            ("no_proxy", "10.0.0.0/8"),
            ("NO_PROXY", "*"),
        ]));
        assert_eq!(proxies.route(Scheme::Https, "10.1.1.1", 443), Ok(None));
        assert!(proxies.route(Scheme::Http, "a.example", 80).unwrap().is_some());
        let error = proxies.route(Scheme::Https, "a.example", 443).unwrap_err().to_string();
        assert!(error.contains("ALL_PROXY") && !error.contains("secret"), "{error}");
    }
}
