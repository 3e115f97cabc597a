//! HTTP requests to the services of vendors and clouds.

use std::time::Duration;

use homing_http::Outbound;
use reqwest::header::{DATE, HeaderMap, RETRY_AFTER};
use reqwest::{Client, Response, Url};

use crate::limits::{ITEM_BYTES_MAX, VENDOR_TIME_MAX};

pub(crate) fn client(outbound: &Outbound, url: &Url) -> Result<Client, String> {
    let builder = outbound.http_client(url).map_err(|e| e.to_string())?;
    builder.timeout(VENDOR_TIME_MAX).build().map_err(|e| e.to_string())
}

/// Reads the body, or returns `None` if it exceeds [`ITEM_BYTES_MAX`].
pub(crate) async fn read_body(response: Response) -> reqwest::Result<Option<Vec<u8>>> {
    homing_http::client::read_body(response, ITEM_BYTES_MAX).await
}

/// Reads `Retry-After` (RFC 9110 §10.2.3). A date is compared with the server's own clock.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    match text(RETRY_AFTER)?.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => Some(date(RETRY_AFTER)?.duration_since(date(DATE)?).unwrap_or_default()),
    }
}
