//! Fetches the keys of the issuers that a fleet has signed.

use homing_http::Outbound;
use homing_types::fleet::Issuer;
use homing_types::with_causes;
use serde_json::Value;
use url::{Host, Url};

use super::jwt::KeySet;
use super::limits::{DOCUMENT_BYTES_MAX, FETCH_TIMEOUT};

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

/// Parses a URL that uses HTTPS, or HTTP on this machine.
pub(super) fn secure_url(text: &str) -> Option<Url> {
    let url = Url::parse(text)
        .ok()
        .filter(|url| url.username().is_empty() && url.password().is_none())?;
    let is_loopback = match url.host()? {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(ip) => ip.is_loopback(),
        Host::Ipv6(ip) => ip.is_loopback(),
    };
    (url.scheme() == "https" || (url.scheme() == "http" && is_loopback)).then_some(url)
}

/// Returns a rule's keys. Errors are messages for the user, and name no URL.
pub(super) async fn fetch(issuer: &Issuer) -> Result<KeySet, String> {
    let fetched = async {
        match (&issuer.keys, &issuer.keys_url) {
            (Some(keys), _) => Ok(keys.clone().into_bytes()),
            (None, Some(url)) => download(issuer, url, "the key set").await,
            (None, None) => download(issuer, &discover(issuer).await?, "the key set").await,
        }
    };
    let json = tokio::time::timeout(FETCH_TIMEOUT, fetched).await.map_err(|_| "no answer")??;
    KeySet::parse(&json).ok_or_else(|| "the key set has no public signing key".to_owned())
}

/// Returns the URL of the key set.
async fn discover(issuer: &Issuer) -> Result<String, String> {
    let url = format!("{}{DISCOVERY_PATH}", issuer.url.trim_end_matches('/'));
    let json = download(issuer, &url, "the discovery document").await?;
    let document: Value = serde_json::from_slice(&json).unwrap_or_default();
    let named = document["issuer"].as_str().unwrap_or_default();
    if named != issuer.url {
        let is_close = named.trim_end_matches('/') == issuer.url.trim_end_matches('/');
        let remedy =
            if is_close { ": they differ in a final slash, so correct the URL" } else { "" };
        return Err(format!(
            "the discovery document does not name exactly the rule's issuer{remedy}"
        ));
    }
    // A remote issuer must not send its verifier to a port without TLS on the verifier's own host.
    let keys = document["jwks_uri"].as_str();
    let keys = keys.filter(|keys| keys.starts_with("https://") || url.starts_with("http://"));
    Ok(keys.ok_or("the discovery document has no jwks_uri with HTTPS")?.to_owned())
}

async fn download(issuer: &Issuer, url: &str, what: &str) -> Result<Vec<u8>, String> {
    let url = secure_url(url).ok_or_else(|| format!("the URL of {what} does not use HTTPS"))?;
    let failed = |error: reqwest::Error| format!("{what}: {}", with_causes(&error.without_url()));
    let mut outbound = Outbound::current();
    if !issuer.authorities.is_empty() {
        let added = issuer.authorities.iter().map(|der| der.to_vec().into());
        outbound.authorities = outbound.authorities.with(added.collect());
    }
    let client = outbound.http_client(&url).map_err(|error| error.to_string())?;
    let client = client.user_agent("homing").build().map_err(failed)?;
    let mut response = client.get(url).send().await.map_err(failed)?;
    if !response.status().is_success() {
        return Err(format!("the request for {what} returned HTTP {}", response.status()));
    }
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        body.extend_from_slice(&chunk);
        if body.len() > DOCUMENT_BYTES_MAX {
            return Err(format!("{what} has more than {DOCUMENT_BYTES_MAX} bytes"));
        }
    }
    Ok(body)
}
