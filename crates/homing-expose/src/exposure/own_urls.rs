//! Makes the URLs in a server's answers lead back to it.
//!
//! A server names itself as its own machine knows it: `http://localhost:9000/`, or `http://agent:9000/`
//! in a container. To a caller that is the caller's own machine, where another program may answer. So
//! such a URL becomes the one by which the caller knows the service. If it means another server, which
//! the service does not reach, it is left out.

use homing_gateway::{ZONE, hop};
use hyper::header::{CONTENT_LOCATION, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Request};
use url::Host;

use super::headers::{self, ends_segment};
use super::origin;

/// Domains that each machine resolves to itself or its containers.
const MACHINE_DOMAINS: [&str; 3] = ["localhost", "docker.internal", "containers.internal"];
/// Domains that each network resolves for itself.
const NETWORK_DOMAINS: [&str; 5] = ["internal", "local", "svc", "home.arpa", "invalid"];

/// Where a host means the same as it does to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Machine,
    Network,
    Everywhere,
}

/// A URL as a server writes it. A gRPC address has no scheme, and a path has no authority either.
#[derive(Clone, Copy)]
pub(super) struct Written<'u> {
    pub(super) scheme: &'u str,
    pub(super) authority: &'u str,
    pub(super) origin: &'u str,
    pub(super) path: &'u str,
}

impl<'u> Written<'u> {
    pub(super) fn new(url: &'u str) -> Self {
        let (scheme, rest) =
            url.split_once("://").filter(|_| !url.starts_with('/')).unwrap_or(("", url));
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        Self { scheme, authority, origin: &url[..url.len() - path.len()], path }
    }

    pub(super) fn port(self) -> u16 {
        let stated = self.authority.parse::<Authority>().ok().and_then(|it| it.port_u16());
        stated.unwrap_or(if self.scheme.ends_with(['s', 'S']) { 443 } else { 80 })
    }

    pub(super) fn reach(self) -> Reach {
        // The SDKs' scheme names a peer, not a machine.
        if self.scheme.eq_ignore_ascii_case("agent") {
            return Reach::Everywhere;
        }

        let authority = self.authority.parse::<Authority>();
        let Some(host) = authority.ok().and_then(|it| Host::parse(it.host()).ok()) else {
            return Reach::Everywhere;
        };
        match host {
            Host::Domain(name) => reach_of_name(name.trim_end_matches('.')),
            Host::Ipv4(ip) => reach_of_ipv4(ip),
            Host::Ipv6(ip) if ip.is_loopback() || ip.is_unspecified() => Reach::Machine,
            // Unique local addresses are those of agents.
            Host::Ipv6(ip) => ip.to_ipv4_mapped().map_or(Reach::Everywhere, reach_of_ipv4),
        }
    }
}

fn reach_of_name(name: &str) -> Reach {
    let is_in = |domain: &&str| name.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    if !name.contains('.') || MACHINE_DOMAINS.iter().any(is_in) {
        Reach::Machine
    } else if NETWORK_DOMAINS.iter().any(is_in) && !is_in(&ZONE) {
        Reach::Network
    } else {
        Reach::Everywhere
    }
}

fn reach_of_ipv4(ip: std::net::Ipv4Addr) -> Reach {
    if ip.is_loopback() || ip.is_unspecified() {
        Reach::Machine
    } else if ip.is_private() || ip.is_link_local() {
        Reach::Network
    } else {
        Reach::Everywhere
    }
}

/// What an exposed server may call itself.
pub(super) struct OwnUrls {
    /// The origins that are certainly its own. The first is that of the target.
    pub(super) origins: Vec<String>,
    /// The path of the exposed URL, to which `/` maps. Empty for ports and sockets.
    pub(super) base: String,
}

impl OwnUrls {
    pub(super) fn port(&self) -> u16 {
        Written::new(&self.origins[0]).port()
    }

    pub(super) fn is_origin(&self, url: Written<'_>) -> bool {
        self.origins.iter().any(|own| own.eq_ignore_ascii_case(url.origin))
    }

    /// Returns the service's path for one of the server.
    pub(super) fn below<'u>(&self, path: &'u str) -> &'u str {
        let below = path.strip_prefix(self.base.trim_end_matches('/'));
        below.filter(|rest| ends_segment(rest.as_bytes())).unwrap_or(path)
    }

    /// Rewrites the URLs in the headers of a response.
    ///
    /// # Errors
    /// The origin of a redirect that would lead to the caller's own machine.
    pub(super) fn relocate(
        &self,
        headers: &mut HeaderMap,
        caller: &CallerBase,
    ) -> Result<(), String> {
        self.relocate_redirect(headers, caller)?;

        for name in [CONTENT_LOCATION].into_iter().chain(hop::WITH_URLS) {
            if !headers.contains_key(&name) {
                continue;
            }
            let old: Vec<_> = headers.get_all(&name).iter().cloned().collect();
            headers.remove(&name);
            for value in old {
                headers.extend(self.relocated(value, caller).map(|value| (name.clone(), value)));
            }
        }
        Ok(())
    }

    fn relocate_redirect(
        &self,
        headers: &mut HeaderMap,
        caller: &CallerBase,
    ) -> Result<(), String> {
        let base = self.base.trim_end_matches('/');
        headers::relocate(headers, &self.origins, base);

        let Some(location) = headers.get(LOCATION) else { return Ok(()) };
        let location = String::from_utf8_lossy(location.as_bytes()).into_owned();
        let url = Written::new(&location);
        if !url.scheme.to_ascii_lowercase().starts_with("http") || is_oauth_callback(url) {
            return Ok(());
        }
        match self.judge(url, caller) {
            Verdict::Stays => {}
            Verdict::Own => headers::relocate(headers, &[url.origin.to_owned()], base),
            Verdict::Misleads => return Err(url.origin.to_owned()),
        }
        Ok(())
    }

    /// Returns a header's value with the caller's URLs, or `None` if it has one that misleads.
    fn relocated(&self, value: HeaderValue, caller: &CallerBase) -> Option<HeaderValue> {
        // A title beside a URL may be in any encoding. Each byte stays a character of its own.
        let text: String = value.as_bytes().iter().copied().map(char::from).collect();
        let mut new = String::new();
        for word in text.split_inclusive(['<', '>', '"', ' ']) {
            let Some(start) = word.find("http://").or_else(|| word.find("https://")) else {
                new += word;
                continue;
            };
            let end = word.trim_end_matches(['<', '>', '"', ' ']).len();
            let url = Written::new(&word[start..end]);
            // A URL in the query of a path is none that the client follows.
            let verdict =
                if word[..start].contains('?') { Verdict::Stays } else { self.judge(url, caller) };
            match verdict {
                Verdict::Stays => new += word,
                Verdict::Own => {
                    new += &[&word[..start], &caller.url()?, self.below(url.path), &word[end..]]
                        .concat();
                }
                Verdict::Misleads => return None,
            }
        }
        HeaderValue::from_bytes(&new.chars().map(|it| it as u8).collect::<Vec<_>>()).ok()
    }

    fn judge(&self, url: Written<'_>, caller: &CallerBase) -> Verdict {
        let reach = url.reach();
        if caller.is_at(url) {
            Verdict::Stays
        } else if self.is_origin(url) || (reach != Reach::Everywhere && url.port() == self.port()) {
            Verdict::Own
        } else if reach == Reach::Machine {
            Verdict::Misleads
        } else {
            Verdict::Stays
        }
    }
}

/// What becomes of a URL in a header.
enum Verdict {
    Stays,
    Own,
    Misleads,
}

/// Returns whether a redirect ends a login of OAuth, for which a client has asked on a port of its own
/// machine (RFC 8252 §7.3).
fn is_oauth_callback(url: Written<'_>) -> bool {
    let mut parameters = url.path.split(['?', '&', '#']).skip(1);
    parameters.any(|pair| pair.starts_with("code=") || pair.starts_with("error="))
}

/// How a caller has addressed the service.
pub(super) struct CallerBase {
    host: Option<HeaderValue>,
    /// The gateway's own URL for the service, if that has a path.
    base: Option<HeaderValue>,
}

impl CallerBase {
    /// Reads a request that has not been rewritten yet.
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let host = origin::host_of(request).and_then(|host| HeaderValue::from_bytes(host).ok());
        Self { host, base: request.headers().get(hop::BASE).cloned() }
    }

    /// Returns the URL by which the caller knows the service, without a trailing slash.
    pub(super) fn url(&self) -> Option<String> {
        match &self.base {
            Some(base) => Some(base.to_str().ok()?.trim_end_matches('/').to_owned()),
            None => Some(format!("http://{}", self.host.as_ref()?.to_str().ok()?)),
        }
    }

    /// Returns whether a URL repeats the caller's own `Host`, as a server may that sees it.
    fn is_at(&self, url: Written<'_>) -> bool {
        self.host.as_ref().is_some_and(|host| host == url.authority)
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderName, LINK, WWW_AUTHENTICATE};

    use super::*;

    fn relocated(name: HeaderName, value: &str) -> Result<Option<String>, String> {
        let own = OwnUrls { origins: vec!["http://127.0.0.1:9000".into()], base: String::new() };
        let request = Request::builder().header("host", "localhost:8080").body(()).unwrap();
        let value = HeaderValue::from_bytes(value.as_bytes()).unwrap();
        let mut headers = HeaderMap::from_iter([(name.clone(), value)]);
        own.relocate(&mut headers, &CallerBase::of(&request))?;
        Ok(headers.get(name).map(|value| str::from_utf8(value.as_bytes()).unwrap().to_owned()))
    }

    #[test]
    fn a_redirect_never_leads_to_the_callers_machine_unless_the_caller_has_asked() {
        for own in ["http://agent:9000/a", "http://172.17.0.2:9000/a", "http://[::]:9000/a"] {
            assert_eq!(relocated(LOCATION, own), Ok(Some("/a".into())), "{own}");
        }
        for origin in ["http://localhost:4000", "https://auth", "http://host.docker.internal:1"] {
            assert_eq!(relocated(LOCATION, &format!("{origin}/a")), Err(origin.into()));
        }
        for same in [
            "http://localhost:8080/a",
            "http://127.0.0.1:33418/callback?state=1&code=2",
            "https://10.0.0.7/sso",
            "http://web.worker.agent.internal:9000/",
            "/login?next=http://localhost:4000/",
            "vscode://callback",
        ] {
            assert_eq!(relocated(LOCATION, same), Ok(Some(same.into())));
        }
    }

    #[test]
    fn links_and_challenges_lead_back_or_are_left_out() {
        let link = |origin| format!(r#"<{origin}/a?page=2>; title="süß", <https://x.example/>"#);
        let (own, callers) = ("http://localhost:9000", "http://localhost:8080");
        assert_eq!(relocated(LINK, &link(own)), Ok(Some(link(callers))));
        assert_eq!(relocated(LINK, &link("http://localhost:4000")), Ok(None));
        assert_eq!(relocated(hop::OPERATION_LOCATION, own), Ok(Some(callers.into())));
        let challenge = |origin| format!(r#"Bearer resource_metadata="{origin}/.well-known/a""#);
        assert_eq!(relocated(WWW_AUTHENTICATE, &challenge(own)), Ok(Some(challenge(callers))));
    }
}
