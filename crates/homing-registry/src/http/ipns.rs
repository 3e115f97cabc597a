//! The IPNS routes of the IPFS Delegated Routing V1 HTTP API.
//!
//! Records are verified in both directions; stale, expired and wrongly signed ones are rejected.
//! Valid ones are stored in the database, from which they reach other registries, and in the DHT.

use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use data_encoding::HEXLOWER;
use homing_api::Code;
use homing_types::limits::IPNS_BYTES_MAX;
use homing_types::{IpnsError, IpnsName, IpnsRecord};
use sha2::{Digest, Sha256};

use super::problem::{Outcome, Problem};
use super::request::{self, NoParams, Params, Segments};
use super::{App, clock};
use crate::limits::{REFERENCE_BODY_TIME, REFERENCE_LOOKUP_TIME};

/// The media type of a record.
pub(super) const IPNS_RECORD: &str = "application/vnd.ipfs.ipns-record";
/// Cache lifetime that the specification assigns to a record with a TTL of zero.
const TTL_DEFAULT: Duration = Duration::from_secs(60);

/// Returns the latest record from the database, the node or the DHT.
pub(super) async fn read(
    State(app): State<App>,
    _: Params<NoParams>,
    Segments(name): Segments<String>,
    headers: HeaderMap,
) -> Outcome {
    request::accepted(&headers, &[IPNS_RECORD])?;
    let name = name_of(&name)?;
    let Ok(_slot) = app.outside.try_acquire() else {
        return Err(Problem::busy("too many concurrent network lookups").into());
    };
    let found = latest(&app, &name).await?;
    let Some(record) = found.filter(|record| record.ends() > clock::now().wall) else {
        // IPIP-513: any other content type means "no record"; browsers log a 404 as an error.
        let fields = [(header::CACHE_CONTROL, "no-cache"), (header::VARY, "Accept")];
        return Ok((fields, format!("no valid record found for {name}\n")).into_response());
    };
    Ok(answer(&record, &headers))
}

/// Publishes a record signed by the name's key.
pub(super) async fn write(
    State(app): State<App>,
    _: Params<NoParams>,
    Segments(name): Segments<String>,
    headers: HeaderMap,
    body: Body,
) -> Outcome {
    let name = name_of(&name)?;
    let media = request::media_type(&headers);
    if media != IPNS_RECORD {
        let problem = request::wrong_media_type(&media, IPNS_RECORD);
        return Err(problem.status(StatusCode::NOT_ACCEPTABLE).into());
    }

    let bytes = request::whole(body, IPNS_BYTES_MAX, REFERENCE_BODY_TIME).await?;
    let record = IpnsRecord::verify(&bytes, &name, clock::now())
        .map_err(|e| Problem::usage("the IPNS record was rejected").why(e.to_string()))?;

    let Ok(_slot) = app.outside.try_acquire() else {
        return Err(Problem::busy("too many concurrent network lookups").into());
    };

    // A withdrawal is final, so only the withdrawal itself may be sent again.
    let known = latest(&app, &name).await?;
    if app.network.withdrawal(&name).await.is_some_and(|last| last.bytes() != record.bytes()) {
        return Err(Problem::new(Code::StaleSequence, "the name has been withdrawn")
            .hint("its owner can publish the reference again, which gives it a new IPNS name")
            .into());
    }
    if let Some(known) = known.filter(|known| known.precedence(&record).is_gt()) {
        let (found, known) = (record.sequence, known.sequence);
        return Err(Problem::new(Code::StaleSequence, "a newer record already exists")
            .why(IpnsError::Stale { found, known }.to_string())
            .into());
    }

    keep(&app, record.clone()).await?;
    match app.network.offer_reference(record).await {
        true => Ok("taken\n".into_response()),
        false => Err(Problem::busy("its node did not confirm storing the record").into()),
    }
}

/// Returns the latest record, even if it has expired: an earlier one must not take its place.
async fn latest(app: &App, name: &IpnsName) -> Outcome<Option<IpnsRecord>> {
    let (stored, found) = tokio::join!(
        app.storage.reference(name),
        app.network.reference(name, REFERENCE_LOOKUP_TIME)
    );
    let withdrawal = app.network.withdrawal(name).await;
    let is_withdrawn = withdrawal.is_some();
    // A former delegate still has the key, so no later record undoes a withdrawal.
    let (stored, found) = match (stored, withdrawal.or(found)) {
        (Ok(Some(stored)), Some(found)) => (stored, found),
        (Ok(None) | Err(_), Some(found)) => return Ok(Some(found)),
        (stored, None) => return Ok(stored?),
    };
    // A name that was only looked up is not stored, because other registries could then list it.
    if found.precedence(&stored).is_gt() {
        let _ = keep(app, found.clone()).await;
    } else if !is_withdrawn {
        return Ok(Some(stored));
    }
    Ok(Some(found))
}

/// Stores a verified record if it is the latest.
pub(super) async fn keep(app: &App, record: IpnsRecord) -> Outcome<()> {
    let stored = app.storage.reference(record.name()).await?;
    if stored.is_none_or(|stored| record.precedence(&stored).is_gt())
        && app.storage.put_reference(record).await?
    {
        app.events.wake();
    }
    Ok(())
}

fn name_of(text: &str) -> Outcome<IpnsName> {
    text.parse().map_err(|e: homing_types::ipns::NameError| {
        Problem::usage("invalid IPNS name").why(e.to_string()).into()
    })
}

/// Builds a response that is cacheable for the record's TTL, capped at its expiry.
fn answer(record: &IpnsRecord, headers: &HeaderMap) -> Response {
    let left = record.ends().since(clock::now().wall);
    let ttl = if record.ttl.is_zero() { TTL_DEFAULT } else { record.ttl };
    let age = ttl.min(left).as_secs();
    let etag = format!("\"{}\"", HEXLOWER.encode(&Sha256::digest(record.bytes())[..16]));
    let ends = UNIX_EPOCH + Duration::from_millis(record.ends().0);
    let fields: [(HeaderName, String); 6] = [
        (header::CONTENT_TYPE, IPNS_RECORD.to_owned()),
        (header::CACHE_CONTROL, format!("public, max-age={age}")),
        (header::EXPIRES, httpdate::fmt_http_date(ends)),
        (header::ETAG, etag.clone()),
        (header::VARY, "Accept".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{}.ipns-record\"", record.name()),
        ),
    ];
    if request::none_match(headers, &etag) {
        return (StatusCode::NOT_MODIFIED, fields).into_response();
    }
    (fields, record.bytes().to_vec()).into_response()
}
