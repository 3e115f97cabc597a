//! Finds out why a relay cannot be used, in words that tell the user what to do.

use std::sync::Arc;

use homing_base::RelayRef;
use homing_core::io::DialError;
use hyper::StatusCode;
use tokio::time::timeout;

use crate::https::{self, Http, PING_PATH};
use crate::limits::WELL_KNOWN_TIMEOUT;
use crate::proxy;
use crate::relay_book::{RelayBook, bare_host};

/// The size limit for the response to a ping, which normally has a few bytes.
const PING_BYTES_MAX: usize = 4_096;

/// Repeats the steps of a failed connection one by one, and describes the first that fails.
pub(super) async fn find_fault(book: &Arc<RelayBook>, relay: &RelayRef) -> Option<String> {
    let http = match timeout(WELL_KNOWN_TIMEOUT, ping(book, relay)).await {
        Ok(Ok(http)) => http,
        Ok(Err(error)) => return Some(error),
        Err(_) => return Some(silence(book, relay)),
    };
    let refusal = match timeout(WELL_KNOWN_TIMEOUT, http.upgrade()).await {
        Ok(Ok(StatusCode::SWITCHING_PROTOCOLS)) => return None,
        Ok(Ok(status)) => format!("is refused with HTTP {status}"),
        Ok(Err(error)) => format!("fails ({error})"),
        Err(_) => "gets no answer".to_owned(),
    };
    Some(format!(
        "it answers plain requests, but the WebSocket upgrade {refusal}; every proxy or load \
         balancer on the way must pass WebSockets to /relay"
    ))
}

async fn ping(book: &Arc<RelayBook>, relay: &RelayRef) -> Result<Http, String> {
    let mut http = Http::connect(book, relay).await?;
    match http.get(PING_PATH, PING_BYTES_MAX).await? {
        (status, _) if status.is_success() => Ok(http),
        (StatusCode::NOT_FOUND, _) => {
            Err("the server is not a relay (HTTP 404); check the URL's host and port".into())
        }
        (status, _) => Err(format!("it returned HTTP {status}")),
    }
}

/// Describes a relay that does not answer, which may be the proxy's fault.
pub(super) fn silence(book: &RelayBook, relay: &RelayRef) -> String {
    let url: Option<url::Url> = relay.url.parse().ok();
    let proxy = url
        .and_then(|url| proxy::route(book, &bare_host(&url.host()?), url.port_or_known_default()?));
    let through = proxy.map(|proxy| format!(" through the proxy {proxy}")).unwrap_or_default();
    format!("no answer within a second{through}")
}

/// Describes a denial. A wrong clock causes one by making the membership invalid.
pub(super) async fn explain_denial(
    book: &Arc<RelayBook>,
    relay: &RelayRef,
    reason: &str,
) -> String {
    let clock = match https::well_known(book, relay).await {
        Err(DialError::ClockSkew { issued, .. }) => format!(
            "; this machine's clock or the relay's is wrong: the relay's current record is dated {issued}"
        ),
        _ => String::new(),
    };
    format!("it denies access: {reason}{clock}")
}
