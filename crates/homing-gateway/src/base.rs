//! Leads the URLs in a response back to the path router.
//!
//! A host replaces its server's own URLs by the request's `Homing-Base`, or else by its `Host`, which
//! here is the service's name in the mesh. Only the host rewrites a card, so a request that may be
//! for one states the base. Tool calls and all other requests go without it, and the rare header
//! with a URL is moved here. Test: `only_a_request_that_may_be_for_a_card_states_the_base`.

use hyper::HeaderMap;
use hyper::header::{Entry, HeaderValue};

use crate::hop::WITH_URLS;
use crate::target::Target;

/// The characters around a URL in those headers.
const DELIMITERS: [char; 4] = ['<', '>', '"', ' '];

/// Returns the URL by which a client that has called `host` knows a service.
pub(crate) fn url(host: &str, prefix: &str) -> String {
    ["http://", host, prefix].concat()
}

/// Replaces the service's origin in the mesh by that URL.
pub(crate) fn apply(headers: &mut HeaderMap, target: &Target, host: &str, prefix: &str) {
    for name in WITH_URLS {
        let Entry::Occupied(mut values) = headers.entry(name) else { continue };
        let origin = url(&target.authority(), "");
        let base = url(host, prefix);
        for value in values.iter_mut() {
            if let Some(new) = moved(value, &origin, &base) {
                *value = new;
            }
        }
    }
}

fn moved(value: &HeaderValue, origin: &str, base: &str) -> Option<HeaderValue> {
    let mut new = String::new();
    for word in str::from_utf8(value.as_bytes()).ok()?.split_inclusive(DELIMITERS) {
        // A URL in the query of another is none that the client follows.
        if let Some((before, rest)) = word.split_once(origin)
            && !before.contains(['/', '?'])
            && (rest.trim_end_matches(DELIMITERS).is_empty() || rest.starts_with(['/', '?', '#']))
        {
            new.extend([before, base, rest]);
        } else {
            new += word;
        }
    }
    HeaderValue::from_bytes(new.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_services_own_urls_are_moved() {
        let moved = |text: &'static str| {
            moved(&HeaderValue::from_static(text), "http://s.b", "http://gw/@b/s").unwrap()
        };
        assert_eq!(moved("<http://s.b>, <http://s.b/2>"), "<http://gw/@b/s>, <http://gw/@b/s/2>");
        assert_eq!(moved("5;url=http://s.b?a"), "5;url=http://gw/@b/s?a");
        for other in ["<http://s.b.example/>", "<http://s.b:81/>", "</in?next=http://s.b/>"] {
            assert_eq!(moved(other), other);
        }
    }
}
