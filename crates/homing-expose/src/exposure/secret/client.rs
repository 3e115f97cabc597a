//! Fetches a document from a service's target with its secret headers, for the service's owner.

use homing_api::ApiError;
use homing_api::documents::ExposeRequest;
use homing_http::Outbound;
use homing_types::with_causes;
use url::Url;

use super::limits::FETCH_TIMEOUT;
use super::syntax::SecretHeaders;
use super::{Mask, checks};

/// An HTTP client that adds the headers of one service. It follows no redirect, which could take
/// them elsewhere.
pub struct KeyedClient(SecretHeaders);

impl KeyedClient {
    /// Reads the service's header file, if it has one and may use it.
    pub fn of(service: &ExposeRequest) -> Result<Option<Self>, ApiError> {
        let file = service.options.header_file.as_deref();
        file.map(|path| checks::check(service, path).map(Self)).transpose()
    }

    /// Returns the body at a URL of the target, masked as it would be for a caller.
    pub async fn get(&self, url: &str, bytes_max: usize) -> Result<Vec<u8>, String> {
        let url = Url::parse(url).map_err(|e| e.to_string())?;
        let client = Outbound::current().http_client(&url).map_err(|e| e.to_string())?;
        let client = client.timeout(FETCH_TIMEOUT).build().map_err(|e| with_causes(&e))?;
        let request = client.get(url).headers(self.0.0.clone());
        let mut response = request.send().await.map_err(|e| with_causes(&e))?;
        if !response.status().is_success() {
            return Err(format!("the server answered {}", response.status()));
        }
        let mut mask = Mask::new(&self.0);
        let mut body = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(|e| with_causes(&e))? {
            body.extend(mask.push(&piece));
            if body.len() > bytes_max {
                return Err(format!("it has more than {bytes_max} bytes"));
            }
        }
        body.extend(mask.finish());
        Ok(body)
    }
}
