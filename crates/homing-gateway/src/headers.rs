//! Removes hop-by-hop headers ([`hop`]) and rewrites service paths for the path router.

use hyper::HeaderMap;
use hyper::header::{
    CONTENT_LOCATION, CONTENT_SECURITY_POLICY, COOKIE, HeaderValue, LOCATION, PROXY_AUTHORIZATION,
    SET_COOKIE,
};

use crate::hop;
use crate::target::Target;

/// The prefix of identity headers, which only the peer's daemon may set.
const IDENTITY: &str = "homing-peer-";
/// Response headers that act on a whole origin, which the services behind the path router share.
const ORIGIN_WIDE: [&str; 9] = [
    "accept-ch",
    "alt-svc",
    "clear-site-data",
    "nel",
    "report-to",
    "service-worker-allowed",
    "set-login",
    "strict-transport-security",
    "use-as-dictionary",
];
/// Browsers ignore an attribute of over 1,024 bytes (RFC 6265bis §5.6), and the prefix needs room.
const COOKIE_PATH_BYTES_MAX: usize = 512;

/// Prepares request headers for the next hop and returns the requested upgrade.
pub(crate) fn of_request(headers: &mut HeaderMap) -> Option<HeaderValue> {
    remove_console_cookies(headers);
    hop::of_request(headers, |name| {
        name.as_str().starts_with(IDENTITY) || *name == PROXY_AUTHORIZATION
    })
}

/// Hides web console cookies from peers. Browsers send cookies to every port of a host.
fn remove_console_cookies(headers: &mut HeaderMap) {
    if !headers.contains_key(COOKIE) {
        return;
    }
    let values: Vec<HeaderValue> = headers.get_all(COOKIE).iter().cloned().collect();
    headers.remove(COOKIE);
    for value in values {
        let mut pairs: Vec<&[u8]> = value.as_bytes().split(|byte| *byte == b';').collect();
        pairs.retain(|pair| !pair.trim_ascii_start().starts_with(b"homing-console-"));
        let kept = HeaderValue::from_bytes(pairs.join(&b';').trim_ascii_start()).ok();
        if let Some(kept) = kept.filter(|kept| !kept.is_empty()) {
            headers.append(COOKIE, kept);
        }
    }
}

/// Confines redirects and cookies to `prefix`, and sandboxes pages because all peers share one
/// origin.
pub(crate) fn localise(headers: &mut HeaderMap, prefix: &str, target: &Target) {
    for name in [LOCATION, CONTENT_LOCATION] {
        if let Some(there) = headers.get(&name).and_then(|value| below(value, prefix, target)) {
            headers.insert(name, there);
        }
    }
    confine_cookies(headers, Some(prefix));
    hop::drop_named(headers, |name| ORIGIN_WIDE.contains(&name.as_str()));
    headers.append(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
}

/// Confines a response to the host name that was asked, because all agents share one domain.
pub(crate) fn confine_to_host(headers: &mut HeaderMap) {
    confine_cookies(headers, None);
    // A browser clears the cookies of the whole domain.
    headers.remove("clear-site-data");
}

fn confine_cookies(headers: &mut HeaderMap, prefix: Option<&str>) {
    let cookies = headers.get_all(SET_COOKIE).iter();
    let cookies: Vec<_> = cookies.filter_map(|value| cookie(value, prefix)).collect();
    // Java still obeys the obsolete second form (RFC 2965).
    hop::drop_named(headers, |name| matches!(name.as_str(), "set-cookie" | "set-cookie2"));
    for cookie in cookies {
        headers.append(SET_COOKIE, cookie);
    }
}

/// Maps a service URL to a gateway path. Returns `None` for relative and external URLs.
fn below(location: &HeaderValue, prefix: &str, target: &Target) -> Option<HeaderValue> {
    // Servers put any bytes into a path, in any encoding.
    let location = location.as_bytes();
    let path = match location.strip_prefix(b"http://") {
        Some(rest) => {
            let path = rest.strip_prefix(target.authority().as_bytes())?;
            if matches!(path, [] | [b'/' | b'?', ..]) { path } else { return None }
        }
        None if location.starts_with(b"/") && !location.starts_with(b"//") => location,
        None => return None,
    };
    HeaderValue::from_bytes(&[prefix.as_bytes(), path].concat()).ok()
}

/// Scopes a cookie to one service by dropping its domain and prefixing its path.
fn cookie(cookie: &HeaderValue, prefix: Option<&str>) -> Option<HeaderValue> {
    let mut parts = cookie.as_bytes().split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
    let mut kept = vec![parts.next()?];
    let mut path: &[u8] = b"/";
    for part in parts {
        let mut halves = part.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
        let name = halves.next()?;
        // Some clients also find an attribute after a space or a comma, or with a `$` before it.
        let mentions = |word: &[u8]| part.windows(word.len()).any(|w| w.eq_ignore_ascii_case(word));
        if !name.eq_ignore_ascii_case(b"path") {
            kept.extend((!mentions(b"domain") && !mentions(b"path")).then_some(part));
        } else if prefix.is_some() {
            path = halves.next().filter(|path| is_cookie_path(path)).unwrap_or(b"/");
        } else {
            kept.push(part);
        }
    }
    let path = prefix.map(|prefix| [b"Path=".as_slice(), prefix.as_bytes(), path].concat());
    kept.extend(path.as_deref());
    HeaderValue::from_bytes(&kept.join(b"; ".as_slice())).ok()
}

/// Returns whether every client would take a path for one below the prefix.
fn is_cookie_path(path: &[u8]) -> bool {
    path.starts_with(b"/")
        && path.len() <= COOKIE_PATH_BYTES_MAX
        && !path.iter().any(|byte| byte.is_ascii_whitespace() || *byte == b',')
        && !path.split(|byte| *byte == b'/').any(|segment| segment == b"..")
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderName;

    use super::*;

    fn headers(list: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in list {
            headers.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    fn names(headers: &HeaderMap) -> Vec<&str> {
        let mut names: Vec<_> = headers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        names
    }

    #[test]
    fn identity_and_hop_by_hop_headers_are_dropped() {
        let mut head = headers(&[
            ("accept", "*/*"),
            ("authorization", "for the agent"),
            ("connection", "close, X-Hop"),
            ("homing-peer-id", "forged"),
            ("homing-peer-anything", "forged"),
            ("keep-alive", "timeout=5"),
            ("proxy-authorization", "Basic x"),
            ("proxy-connection", "keep-alive"),
            ("te", "gzip, trailers"),
            ("upgrade", "websocket"),
            ("x-hop", "1"),
        ]);
        assert_eq!(of_request(&mut head), None, "an upgrade must be named in Connection");
        assert_eq!(names(&head), ["accept", "authorization", "te"]);
        assert_eq!(head["te"], "trailers");
    }

    #[test]
    fn a_websocket_switches_and_h2c_does_not() {
        let mut head = headers(&[("connection", "keep-alive, Upgrade"), ("upgrade", "websocket")]);
        assert_eq!(of_request(&mut head).unwrap(), "websocket");
        assert_eq!(names(&head), ["connection", "upgrade"]);
        let mut head = headers(&[
            ("connection", "Upgrade, HTTP2-Settings"),
            ("upgrade", "h2c"),
            ("http2-settings", "AAMAAABk"),
        ]);
        assert_eq!(of_request(&mut head), None);
        assert_eq!(names(&head), [""; 0]);
    }

    #[test]
    fn redirects_and_cookies_stay_below_the_prefix() {
        let target = Target { peer: "b".parse().unwrap(), service: "app".parse().unwrap() };
        let moved = |to: &str| {
            let mut head = headers(&[("location", to)]);
            localise(&mut head, "/@b/app", &target);
            String::from_utf8_lossy(head["location"].as_bytes()).into_owned()
        };
        assert_eq!(moved("/login?next=/"), "/@b/app/login?next=/");
        assert_eq!(moved("http://app.b.agent.internal/x"), "/@b/app/x");
        assert_eq!(moved("/Zürich"), "/@b/app/Zürich");
        let latin_1 = HeaderValue::from_bytes(b"/caf\xe9").unwrap();
        assert_eq!(below(&latin_1, "/@b/app", &target).unwrap().as_bytes(), b"/@b/app/caf\xe9");
        for elsewhere in [
            "login",
            "//evil.example/x",
            "https://example.com/",
            "http://app.b.agent.internal.example/",
        ] {
            assert_eq!(moved(elsewhere), elsewhere);
        }
        let set = |text: &str| {
            let mut head = headers(&[("set-cookie", text)]);
            localise(&mut head, "/@b/app", &target);
            String::from_utf8_lossy(head["set-cookie"].as_bytes()).into_owned()
        };
        assert_eq!(set("a=1; Path=/; HttpOnly"), "a=1; HttpOnly; Path=/@b/app/");
        assert_eq!(set("a=1;path=/x; Domain=example.com"), "a=1; Path=/@b/app/x");
        assert_eq!(set("a=b=c"), "a=b=c; Path=/@b/app/");
        assert_eq!(set("a=1; Path=x; Max-Age=5"), "a=1; Max-Age=5; Path=/@b/app/");
        let long = format!("Path=/{}", "a".repeat(1_024));
        for odd in
            ["PATH\t= /x; path=/", "$Path=/", "Secure Path=/", "Path=/../c", "Domain =ü", &long]
        {
            assert_eq!(set(&format!("city=Zürich; {odd}")), "city=Zürich; Path=/@b/app/");
        }
    }

    #[test]
    fn a_response_cannot_act_on_other_services() {
        let target = Target { peer: "b".parse().unwrap(), service: "app".parse().unwrap() };
        let mut head = headers(&[
            ("set-cookie", "a=1; Domain=agent.internal; Path=/domain"),
            ("set-cookie2", "a=1"),
            ("clear-site-data", "\"*\""),
            ("service-worker-allowed", "/"),
        ]);
        let mut by_path = head.clone();
        localise(&mut by_path, "/@b/app", &target);
        assert_eq!(names(&by_path), ["content-security-policy", "set-cookie"]);
        confine_to_host(&mut head);
        assert_eq!(names(&head), ["service-worker-allowed", "set-cookie"]);
        assert_eq!(head["set-cookie"], "a=1; Path=/domain");
    }
}
