//! An HTTP client for `add-checkpoint` of C2SP tlog-witness. The caller verifies the cosignatures.

use data_encoding::BASE64;
use reqwest::Client;
use reqwest::header::CONTENT_TYPE;
use url::Url;

use crate::limits::WITNESS_ANSWER_BYTES_MAX;
use crate::{AnchorError, http};

/// A client for one witness.
#[derive(Debug)]
pub struct WitnessClient {
    client: Client,
    url: Url,
}

/// A witness's response to a checkpoint.
#[derive(Debug, PartialEq, Eq)]
pub enum WitnessReply {
    /// One or more unverified signature lines.
    Cosigned(String),
    /// The witness expects a proof from this size instead.
    Conflict(u64),
    /// The witness does not know the log or its key.
    UnknownLog,
}

impl WitnessClient {
    /// Creates a client from a submission prefix, with or without `/add-checkpoint`.
    ///
    /// # Errors
    /// [`AnchorError::Setting`] if the URL is invalid.
    pub fn new(prefix: &str) -> Result<Self, AnchorError> {
        let mut url = http::address(prefix)?;
        let path = url.path().trim_end_matches('/').trim_end_matches("/add-checkpoint");
        let path = format!("{path}/add-checkpoint");
        url.set_path(&path);
        Ok(Self { client: http::client(&url)?, url })
    }

    /// Submits a consistency proof. Homing registries learn the log's key from `delegation`.
    ///
    /// # Errors
    /// [`AnchorError::Away`], [`AnchorError::Refused`].
    pub async fn submit(
        &self,
        proof: String,
        delegation: &[u8],
    ) -> Result<WitnessReply, AnchorError> {
        let request = self.client.post(self.url.clone()).header(CONTENT_TYPE, "text/plain");
        let request = request.header("homing-delegation", BASE64.encode(delegation)).body(proof);
        let http::Reply { status, body, .. } =
            http::exchange(&self.url, request, WITNESS_ANSWER_BYTES_MAX).await?;
        let body = String::from_utf8_lossy_owned(body);
        let reason = match (status.as_u16(), body.trim().parse()) {
            (200, _) => return Ok(WitnessReply::Cosigned(body)),
            (409, Ok(size)) => return Ok(WitnessReply::Conflict(size)),
            (403 | 404, _) => return Ok(WitnessReply::UnknownLog),
            // Older witnesses return 409 for a different root at the same size.
            (409 | 422, _) => "it has cosigned a different history of this log".to_owned(),
            _ => http::brief(&format!("HTTP {status} {body}")),
        };
        Err(AnchorError::Refused { service: http::shown(&self.url), reason })
    }
}
