//! The client of a pkarr server. Errors are messages for the user.

use std::sync::OnceLock;

use homing_http::Outbound;
use homing_http::client::read_body;
use homing_types::pointer::{PAYLOAD_BYTES_MAX, Pointer, PointerKey};
use homing_types::with_causes;
use reqwest::{Client, Method, RequestBuilder, StatusCode, Url, header};

use super::limits::REQUEST_MAX;

pub(super) struct Server {
    url: Url,
    /// Most agents never need it.
    client: OnceLock<Result<Client, String>>,
}

impl Server {
    pub(super) fn new(url: Url) -> Self {
        Self { url, client: OnceLock::new() }
    }

    /// Fetches a pointer with its time. One that does not verify counts as absent.
    pub(super) async fn fetch(&self, key: PointerKey) -> Result<Option<(Pointer, u64)>, String> {
        let request = self.request(Method::GET, key)?.header(header::CACHE_CONTROL, "no-cache");
        let response = request.send().await.map_err(|error| self.failure(error))?;
        if response.status() == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        self.check(response.status())?;
        let body = read_body(response, PAYLOAD_BYTES_MAX).await;
        let payload = body.map_err(|error| self.failure(error))?;
        Ok(payload.and_then(|payload| Pointer::verify(&key, &payload)))
    }

    pub(super) async fn store(&self, key: PointerKey, payload: Vec<u8>) -> Result<(), String> {
        let sent = self.request(Method::PUT, key)?.body(payload).send().await;
        self.check(sent.map_err(|error| self.failure(error))?.status())
    }

    fn request(&self, method: Method, key: PointerKey) -> Result<RequestBuilder, String> {
        let client = self.client.get_or_init(|| {
            let builder = Outbound::current().http_client(&self.url).map_err(|e| e.to_string())?;
            // A kept connection would be dead after a move, which is when it is needed.
            let builder = builder.timeout(REQUEST_MAX).pool_max_idle_per_host(0);
            builder.build().map_err(|error| self.failure(error))
        });
        let mut url = self.url.clone();
        url.set_path(&format!("{}/{}", self.url.path().trim_end_matches('/'), key.label()));
        Ok(client.clone()?.request(method, url))
    }

    fn check(&self, status: StatusCode) -> Result<(), String> {
        if status.is_success() { Ok(()) } else { Err(format!("{}: HTTP {status}", self.host())) }
    }

    fn failure(&self, error: reqwest::Error) -> String {
        format!("{}: {}", self.host(), with_causes(&error.without_url()))
    }

    fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default()
    }
}
