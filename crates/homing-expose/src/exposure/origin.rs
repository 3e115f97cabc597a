//! Translates `Host` and `Origin` so that a server's own checks against web pages keep working.
//!
//! A browser may reach a service through a shared forward or a tunnel, where nothing reads requests.
//! The server knows neither that port nor the agent's name, so both headers have to be rewritten,
//! but what was foreign to the caller must stay foreign to the server.
//!
//! | the caller sends | the server sees |
//! |---|---|
//! | a `Host` that no web site can have | its own |
//! | any other `Host`, as after DNS rebinding | [`FOREIGN_HOST`] |
//! | the `Origin` that belongs to its `Host` | the one that belongs to the new `Host` |
//! | any other `Origin`, including `null` | the same |

use homing_gateway::ZONE;
use homing_gateway::site::{Site, is_public_host};
use hyper::Request;
use hyper::header::{HOST, HeaderValue, ORIGIN};

/// Stands for every foreign name, because the real one could select another virtual host.
const FOREIGN_HOST: &str = "foreign.invalid";
pub(super) const FOREIGN_ORIGIN: &str = "http://foreign.invalid";
pub(super) const FOREIGN_REFUSAL: &str = "the request's Host could belong to a web page; use \
    localhost or an IP address, or ask the owner to expose the service with --keep-host";

/// What a server calls itself.
pub(super) struct OwnName {
    host: HeaderValue,
    origin: HeaderValue,
    /// Whether the name may select one of several sites, so that no other can be sent.
    is_virtual: bool,
}

impl OwnName {
    pub(super) fn new(authority: &str, origin: &str) -> Result<Self, String> {
        let value = |text: &str| HeaderValue::from_str(text).map_err(|e| e.to_string());
        let site = Site::parse(authority);
        let is_virtual = !site.is_some_and(|site| site.is_loopback() || site.ip().is_some());
        Ok(Self { host: value(authority)?, origin: value(origin)?, is_virtual })
    }

    /// Rewrites the headers of a request that still has the caller's URI.
    pub(super) fn translate<B>(&self, request: &mut Request<B>) -> Result<(), &'static str> {
        let is_foreign = has_foreign_host(request);
        if is_foreign && self.is_virtual {
            return Err(FOREIGN_REFUSAL);
        }
        let choose = |own: &HeaderValue, foreign: &'static str| {
            if is_foreign { HeaderValue::from_static(foreign) } else { own.clone() }
        };
        if is_same_origin(request) {
            request.headers_mut().insert(ORIGIN, choose(&self.origin, FOREIGN_ORIGIN));
        }
        request.headers_mut().insert(HOST, choose(&self.host, FOREIGN_HOST));
        Ok(())
    }
}

/// Returns whether a request is addressed to a name that a web site could have.
pub(super) fn has_foreign_host<B>(request: &Request<B>) -> bool {
    host_of(request).is_some_and(|host| is_public_host(&String::from_utf8_lossy(host)))
}

/// Returns whether a request comes from a page that is neither the service's nor on the caller's
/// own machine.
pub(super) fn has_foreign_origin<B>(request: &Request<B>) -> bool {
    let is_ours = |page: Site| page.is_loopback() || (page.is_agent() && is_same_origin(request));
    request.headers().contains_key(ORIGIN) && !origin_of(request).is_some_and(is_ours)
}

fn is_same_origin<B>(request: &Request<B>) -> bool {
    let Some(page) = origin_of(request) else { return false };
    let host = host_of(request).and_then(|host| Site::parse(str::from_utf8(host).ok()?));
    host.is_some_and(|host| {
        // The gateway's path router checks that the origin is its own, and replaces only `Host`.
        let is_alias = host.is_in(ZONE) || (host.is_loopback() && host.port == page.port);
        page == host || (page.is_loopback() && is_alias)
    })
}

/// The URI's authority takes precedence (RFC 9112 §3.2.2), and HTTP/2 has no other.
pub(super) fn host_of<B>(request: &Request<B>) -> Option<&[u8]> {
    let in_uri = request.uri().authority().map(|authority| authority.as_str().as_bytes());
    in_uri.or_else(|| request.headers().get(HOST).map(HeaderValue::as_bytes))
}

/// Returns the site of the page that made a request, if it names exactly one.
fn origin_of<B>(request: &Request<B>) -> Option<Site> {
    let mut origins = request.headers().get_all(ORIGIN).iter();
    let origin = origins.next().filter(|_| origins.next().is_none())?;
    Site::parse(origin.to_str().ok()?.split_once("://")?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: &str = "http://localhost:1";
    const AGENT: &str = "web.b.agent.internal";

    fn request(host: &str, origin: &str) -> Request<()> {
        Request::get("/").header(HOST, host).header(ORIGIN, origin).body(()).unwrap()
    }

    fn seen(host: &str, origin: &str) -> [HeaderValue; 2] {
        let mut request = request(host, origin);
        OwnName::new("localhost:1", OWN).unwrap().translate(&mut request).unwrap();
        [HOST, ORIGIN].map(|name| request.headers()[name].clone())
    }

    #[test]
    fn a_services_own_pages_look_local() {
        for host in ["localhost:9", "[::1]:9", "192.0.2.1:9", "App.localhost", "sidecar", AGENT] {
            assert_eq!(seen(host, &format!("http://{host}")), ["localhost:1", OWN], "{host}");
        }
        assert_eq!(seen(AGENT, "http://127.0.0.1:7420")[1], OWN);
    }

    #[test]
    fn other_pages_stay_foreign() {
        for origin in ["null", "https://page.example", "http://web.c.agent.internal"] {
            for host in ["localhost:9", AGENT] {
                assert_eq!(seen(host, origin), ["localhost:1", origin]);
                assert!(has_foreign_origin(&request(host, origin)), "{origin}");
            }
        }
        assert_eq!(seen("localhost:9", "http://localhost:8")[1], "http://localhost:8");
    }

    #[test]
    fn a_rebound_name_stays_foreign_and_selects_no_other_site() {
        let site = OwnName::new("app.example", "https://app.example").unwrap();
        for host in ["page.example:9", "localhost.page.example.", "127.0.0.1.page.example"] {
            assert_eq!(seen(host, &format!("http://{host}")), [FOREIGN_HOST, FOREIGN_ORIGIN]);
            assert!(site.translate(&mut request(host, "null")).is_err());
        }
        assert_eq!(seen("a{.page.example", "null")[0], FOREIGN_HOST);
    }
}
