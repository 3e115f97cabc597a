//! Anchors checkpoints with an RFC 3161 time-stamp authority, which needs no chain or account.
//!
//! ```text
//! checkpoint body  "origin\nsize\nbase64(root)\n"  ──SHA-256──► TimeStampReq ──HTTP POST──► TimeStampResp ──► token
//! ```
//! The stamped text is the one that the log signs, so `openssl ts -verify` can check a token too.
//! The authority stores nothing; tokens are kept in the journal and in proof bundles. Revocation
//! checks and token renewal are not implemented.

mod ecdsa;
mod parse;
mod token;

use std::time::Duration;

use async_trait::async_trait;
use data_encoding::BASE64;
use der::asn1::{Int, OctetString};
use der::{Decode, Encode};
use reqwest::Client;
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use sha2::{Digest, Sha256};
use url::Url;
use x509_tsp::{MessageImprint, TimeStampReq, TimeStampResp, TspVersion};

pub(crate) use token::confirm;
pub use token::{authorities_from_pem, verify};

use crate::journal::{Mark, Subject};
use crate::limits::TSA_ANSWER_BYTES_MAX;
use crate::{Anchor, AnchorError, Evidence, Journal, Point, Round, TimeStamp, http};

/// The settings of this anchor.
#[derive(Clone, Debug)]
pub struct TsaConfig {
    /// The authority's URL.
    pub url: String,
    /// The trusted DER certificates of the authority or its issuers.
    pub authorities: Vec<Vec<u8>>,
    /// The minimum time between requests.
    pub interval: Duration,
}

/// A client for one time-stamp authority.
#[derive(Clone, Debug)]
pub struct TsaAnchor {
    client: Client,
    url: Url,
    config: TsaConfig,
}

/// Returns the checkpoint text for `point`, without extension lines (C2SP tlog-checkpoint).
#[must_use]
pub fn checkpoint_body(origin: &str, point: &Point) -> String {
    format!("{origin}\n{}\n{}\n", point.size, BASE64.encode(&point.root))
}

impl TsaAnchor {
    /// Creates a client, which requires a valid URL and at least one certificate.
    ///
    /// # Errors
    /// [`AnchorError::Setting`].
    pub fn new(config: TsaConfig) -> Result<Self, AnchorError> {
        if config.authorities.is_empty() {
            return Err(AnchorError::Setting(
                "the certificate of the time-stamp authority or its issuer is required".into(),
            ));
        }
        let url = http::address(&config.url)?;
        Ok(Self { client: http::client(&url)?, url, config })
    }

    async fn stamp(&self, origin: &str, point: &Point) -> Result<Vec<u8>, AnchorError> {
        let body = checkpoint_body(origin, point);
        let (request, nonce) = request(&body)?;
        let builder = self
            .client
            .post(self.url.clone())
            .header(CONTENT_TYPE, "application/timestamp-query")
            .header(ACCEPT, "application/timestamp-reply")
            .body(request);
        let http::Reply { status, body: answer, .. } =
            http::exchange(&self.url, builder, TSA_ANSWER_BYTES_MAX).await?;
        let refused = |reason: String| AnchorError::Refused {
            service: http::shown(&self.url),
            reason: http::brief(&reason),
        };
        if !status.is_success() {
            return Err(refused(format!("HTTP {status} {}", String::from_utf8_lossy(&answer))));
        }
        let token = token_of(&answer).map_err(refused)?;
        token::check_nonce(&token, &nonce)?;
        Ok(token)
    }
}

/// Builds a request and its random nonce. The first byte is 1 to keep the DER integer positive.
fn request(body: &str) -> Result<(Vec<u8>, [u8; 8]), AnchorError> {
    let mut nonce = [0; 8];
    let random = ring::rand::SystemRandom::new();
    ring::rand::SecureRandom::fill(&random, &mut nonce)
        .map_err(|_| AnchorError::Setting("the system's random number generator failed".into()))?;
    nonce[0] = 1;
    let made = |e: der::Error| AnchorError::Setting(e.to_string());
    let sha256 = x509_cert::spki::AlgorithmIdentifier {
        oid: const_oid::db::rfc5912::ID_SHA_256,
        parameters: None,
    };
    let request = TimeStampReq {
        version: TspVersion::V1,
        message_imprint: MessageImprint {
            hash_algorithm: sha256,
            hashed_message: OctetString::new(Sha256::digest(body.as_bytes()).to_vec())
                .map_err(made)?,
        },
        req_policy: None,
        nonce: Some(Int::new(&nonce).map_err(made)?),
        cert_req: true,
        extensions: None,
    };
    Ok((request.to_der().map_err(made)?, nonce))
}

/// Extracts the token from a response, or the reason for the rejection.
fn token_of(answer: &[u8]) -> Result<Vec<u8>, String> {
    let response =
        TimeStampResp::from_der(answer).map_err(|e| format!("invalid time-stamp response: {e}"))?;
    let status = response.status;
    match response.time_stamp_token {
        Some(token) if (status.status as u8) < 2 => token.to_der().map_err(|e| e.to_string()),
        _ => Err(format!("status {:?} {:?}", status.status, status.fail_info)),
    }
}

#[async_trait]
impl Anchor for TsaAnchor {
    fn kind(&self) -> &'static str {
        "rfc3161"
    }

    fn for_log(&self, _: &str) -> Box<dyn Anchor> {
        Box::new(self.clone())
    }

    async fn round(&mut self, journal: &mut Journal, now_ms: u64) -> Result<Round, AnchorError> {
        let mut round = Round { again: self.config.interval, ..Round::default() };
        let Some((point, _)) = journal.newest_point()? else { return Ok(round) };
        if journal.reached(true, true)? >= point.size {
            return Ok(round);
        }
        let remaining = journal.until_due(true, self.config.interval, now_ms)?;
        if !remaining.is_zero() {
            return Ok(Round { again: remaining, ..round });
        }

        // The request is counted first, so that one that fails counts too.
        let origin = journal.origin().to_owned();
        journal.count("sent", 1)?;
        round.sent = 1;
        let token = self.stamp(&origin, &point).await?;
        let evidence = Evidence::TimeStamp(TimeStamp { token: token.clone().into() });
        confirm(&token, &origin, &point, &self.config.authorities)?;

        // A token is final at once. It has no block, so its own digest stands in for a block's
        // hash.
        let mark = Mark {
            id: 0,
            subject: Subject::Point(point),
            block: 0,
            block_hash: Sha256::digest(&token).into(),
            transaction: [0; 32],
        };
        journal.insert_final(&mark, &evidence)?;
        journal.start_interval(true, now_ms)?;
        round.confirmed = 1;
        Ok(round)
    }
}
