//! Computes how long a response stays fresh from `Cache-Control` and `Age` (RFC 9111 §5).
//!
//! A registry is a shared cache, so `s-maxage` overrides `max-age` and `private` is treated like
//! `no-store`. `Expires` and `Pragma` are ignored.

use std::time::Duration;

use hyper::header::{AGE, CACHE_CONTROL, HeaderMap};

use crate::cards::limits::FRESH_MAX;

/// Returns the freshness lifetime, at most [`FRESH_MAX`].
pub(super) fn life(headers: &HeaderMap, default: Duration) -> Duration {
    let lines = headers.get_all(CACHE_CONTROL).iter().filter_map(|v| v.to_str().ok());
    let (mut own, mut shared) = (None, None);
    for directive in lines.flat_map(|line| line.split(',')) {
        let (name, value) = directive.split_once('=').unwrap_or((directive, ""));
        let seconds = || value.trim().trim_matches('"').parse::<u64>().ok();
        match name.trim().to_ascii_lowercase().as_str() {
            "no-store" | "no-cache" | "private" => return Duration::ZERO,
            "max-age" => own = own.or(seconds()),
            "s-maxage" => shared = shared.or(seconds()),
            _ => {}
        }
    }
    let age = headers.get(AGE).and_then(|v| v.to_str().ok()?.trim().parse().ok()).unwrap_or(0);
    let declared = shared.or(own).map(|seconds| Duration::from_secs(seconds.saturating_sub(age)));
    declared.unwrap_or(default).min(FRESH_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pairs: &[(&'static str, &str)]) -> u64 {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, value.parse().unwrap());
        }
        life(&headers, Duration::from_secs(77)).as_secs()
    }

    #[test]
    fn freshness_follows_the_headers_within_limits() {
        assert_eq!(of(&[]), 77);
        assert_eq!(of(&[("cache-control", "public, max-age=60")]), 60);
        assert_eq!(of(&[("cache-control", "max-age=60, s-maxage=\"9\"")]), 9);
        assert_eq!(of(&[("cache-control", "max-age=60"), ("age", "50")]), 10);
        assert_eq!(of(&[("cache-control", "max-age=60"), ("age", "600")]), 0);
        assert_eq!(of(&[("cache-control", "max-age=60"), ("cache-control", "no-store")]), 0);
        assert_eq!(of(&[("cache-control", "Private, max-age=60")]), 0);
        assert_eq!(of(&[("cache-control", "max-age=99999999999")]), FRESH_MAX.as_secs());
        assert_eq!(of(&[("cache-control", "max-age=-1, max-age")]), 77);
    }
}
