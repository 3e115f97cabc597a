//! Fetches a peer's card, and checks it against the peer's record.

use std::time::Duration;

use data_encoding::HEXLOWER;
use homing_api::documents::Resolution;
use homing_api::{ApiError, Client, Code};
use homing_os::clock::awake_since_boot;
use homing_registry::cards::target::TargetError;
use homing_registry::cards::wire::{self, Validators};
use homing_registry::cards::{FetchError, Fetcher, WELL_KNOWN_PATH};
use homing_types::{PublicKey, Service};
use sha2::{Digest, Sha256};
use tokio::time::sleep;

use super::limits::{FIRST_CARD_LAG_MAX, RECORD_LAG_MAX, RECORD_POLL_INTERVAL};

/// A fetched card, with what is needed to verify its signature.
pub struct FetchedCard {
    /// The card as it was served.
    pub bytes: Vec<u8>,
    /// The key of the agent whose record refers to it.
    pub identity: Option<PublicKey>,
    /// Where on the web it was found.
    pub url: Option<String>,
}

/// Fetches an agent's card from the web or through its tunnel.
///
/// # Errors
/// `not_found` if it has none, and `signature_invalid` if its record refers to another.
pub async fn of_peer(
    client: &Client,
    peer: &str,
    timeout: Duration,
    fetcher: &Fetcher,
) -> Result<FetchedCard, ApiError> {
    let mut record = client.resolve(peer, timeout).await?;
    let started = awake_since_boot();
    loop {
        let found = fetch_for_record(&record, client, peer, timeout, fetcher).await;
        let lag_max = match &found {
            Err(error) if error.code == Code::SignatureInvalid => RECORD_LAG_MAX,
            Err(_) if record.card.is_none() => FIRST_CARD_LAG_MAX,
            _ => return found,
        };
        // The card may be newer than the known record, so wait for the next record.
        let old = record.sequence;
        while record.sequence == old {
            if awake_since_boot().since(started) >= lag_max {
                return found;
            }
            sleep(RECORD_POLL_INTERVAL).await;
            record = client.resolve(peer, timeout).await?;
        }
    }
}

async fn fetch_for_record(
    record: &Resolution,
    client: &Client,
    peer: &str,
    timeout: Duration,
    fetcher: &Fetcher,
) -> Result<FetchedCard, ApiError> {
    let Some(named) = record.card.clone() else {
        return Err(ApiError::new(Code::NotFound, format!("{peer} has no card"))
            .why("its record does not refer to one"));
    };

    let is_path = named.url.is_empty() || named.url.starts_with('/');
    let bytes = if is_path {
        through_tunnel(client, peer, timeout, record, &named.url).await?
    } else {
        let got = fetcher.get(&named.url).await.map_err(|e| fetch_error(&named.url, &e))?;
        got.bytes.to_vec()
    };

    // The record is signed, so its digest vouches for the card wherever that came from.
    let got = HEXLOWER.encode(&Sha256::digest(&bytes));
    if got != named.sha256 {
        return Err(ApiError::new(
            Code::SignatureInvalid,
            format!("the card does not match {peer}'s record"),
        )
        .why(format!("its SHA-256 is {got}, but the record has {}", named.sha256))
        .hint("the card changed after it was published; ask its owner to publish it again"));
    }

    Ok(FetchedCard {
        bytes,
        identity: Some(record.public_key),
        url: (!is_path).then_some(named.url),
    })
}

async fn through_tunnel(
    client: &Client,
    peer: &str,
    timeout: Duration,
    record: &Resolution,
    path: &str,
) -> Result<Vec<u8>, ApiError> {
    if client.info().await?.node_id == record.peer.node_id {
        return Ok(client.card().await?.text.into_bytes());
    }
    let id = record.peer.node_id.to_string();
    // The record's owner is dialled, but an error speaks of the name that the user knows.
    let stream = client.connect(&id, Service::CARD, timeout).await;
    let stream = stream.map_err(|mut error| {
        error.message = error.message.replace(&id, peer);
        error.hint = error.hint.map(|hint| hint.replace(&id, peer));
        error
    })?;
    let path = if path.is_empty() { WELL_KNOWN_PATH } else { path };
    let io = Box::new(stream.io);
    let answer = wire::exchange(io, &id, path, &Validators::default()).await;
    let answer = answer.map_err(|e| fetch_error(peer, &e))?;
    match answer.status.as_u16() {
        200 => Ok(answer.body.to_vec()),
        status => Err(fetch_error(peer, &FetchError::Status { status })),
    }
}

/// Describes why the card of `what` could not be fetched.
pub fn fetch_error(what: &str, error: &FetchError) -> ApiError {
    let code = match error {
        FetchError::Timeout { .. } => Code::Timeout,
        FetchError::Status { status: 404 } => Code::NotFound,
        FetchError::Address { .. } => Code::PermissionDenied,
        FetchError::Target(_) => Code::Usage,
        _ => Code::NoRoute,
    };
    let failure =
        ApiError::new(code, format!("cannot fetch the card from {what}")).why(error.to_string());
    match error {
        FetchError::Address { .. } => {
            failure.hint("if you trust this address, add --allow-private NETWORK")
        }
        FetchError::Target(TargetError::Scheme { .. }) => {
            failure.hint("use https, or add --allow-http")
        }
        _ => failure,
    }
}
