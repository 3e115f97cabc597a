//! The `[otlp]` settings: where spans are sent. The `OTEL_*` variables are never read, because
//! a daemon inherits them from programs that were not configuring it.

use hyper::header::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use url::Url;

use super::error::ConfigError;
use super::layers::{Layers, parsed};
pub use super::shown::OTLP_HEADERS as HEADERS;

const ENDPOINT: &str = "otlp.endpoint";
/// The path for traces below an endpoint (OTLP specification, "OTLP/HTTP Request").
const TRACES_PATH: &str = "/v1/traces";

/// A receiver of spans.
#[derive(Clone, Debug)]
pub struct OtlpConfig {
    /// The URL that spans are posted to.
    pub url: Url,
    /// The headers of each request, marked as sensitive.
    pub headers: HeaderMap,
}

impl Layers {
    pub(super) fn otlp(&self) -> Result<Option<OtlpConfig>, ConfigError> {
        let headers = self.maybe(HEADERS, headers)?.unwrap_or_default();
        Ok(self.maybe(ENDPOINT, traces_url)?.map(|url| OtlpConfig { url, headers }))
    }
}

fn traces_url(text: &str) -> Result<Url, String> {
    let url = parsed::<Url>(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let mut url = url.ok_or("expected an OTLP/HTTP URL, such as http://127.0.0.1:4318")?;
    if !url.username().is_empty() || url.password().is_some() || url.query().is_some() {
        return Err(
            "the URL must not have a user or a query; put credentials in otlp.headers".into()
        );
    }
    let path = url.path().trim_end_matches('/');
    let path = format!("{}{TRACES_PATH}", path.trim_suffix(TRACES_PATH));
    url.set_path(&path);
    Ok(url)
}

/// Parses the format of `OTEL_EXPORTER_OTLP_HEADERS`.
fn headers(text: &str) -> Result<HeaderMap, String> {
    let header = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let value: Vec<u8> = percent_decode_str(value.trim()).collect();
        let mut value = HeaderValue::from_bytes(&value).ok()?;
        value.set_sensitive(true);
        Some((HeaderName::try_from(name.trim()).ok()?, value))
    };
    let pairs = text.split(',').filter(|pair| !pair.trim().is_empty());
    let headers: Option<HeaderMap> = pairs.map(header).collect();
    headers.ok_or_else(|| "expected NAME=VALUE, with commas between headers".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Settings;

    #[test]
    fn the_path_for_traces_is_added_once() {
        for (given, path) in [
            ("http://collector:4318", "/v1/traces"),
            ("https://collector/otlp/", "/otlp/v1/traces"),
            ("https://collector/v1/traces/", "/v1/traces"),
        ] {
            assert_eq!(traces_url(given).unwrap().path(), path);
        }
        for wrong in ["collector:4318", "grpc://collector", "https://u:p@c", "https://c/?key=1"] {
            assert!(traces_url(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn headers_are_decoded_and_never_shown() {
        let parsed = headers("Authorization=Basic%20YQ==, x-team = a,").unwrap();
        assert_eq!(parsed["authorization"], "Basic YQ==");
        assert_eq!(parsed["x-team"], "a");
        assert!(!format!("{parsed:?}").contains("YQ"));
        for wrong in ["Authorization: hunter2", "a=hunter2%0d%0ab: c"] {
            let mut layers = Layers::default();
            layers.flag(HEADERS, wrong).unwrap();
            let error = Settings::parse(&layers).unwrap_err().to_string();
            assert!(error.contains("NAME=VALUE") && !error.contains("hunter2"), "{error}");
        }
    }
}
