//! `card show` and `card get`: fetch a card and verify its signature.

use std::path::Path;
use std::time::Duration;

use homing_api::documents::Resolution;
use homing_api::{ApiError, Code};
use homing_base::{PublicKey, Service};
use homing_node::spelling::is_tag;
use homing_registry::cards::signature::{self, Keys, Signer, Verdict};
use homing_registry::cards::wire::{self, Validators};
use homing_registry::cards::{Card, Dialect, FetchError, Fetcher, FetcherConfig, WELL_KNOWN_PATH};
use serde::Serialize;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use super::files::{CardFile, fetch_error, hex, invalid_card, print_raw, read_card, save};
use super::{FetchArgs, ShowArgs};
use crate::commands::attest::view::digest_line;
use crate::commands::{OK, Outcome, replica};
use crate::render::fields;
use crate::session::Session;

/// How long to wait for a newer record when the served card does not match the known one.
const RECORD_LAG_MAX: Duration = Duration::from_secs(5);
/// The same for a record without a card; shorter, because most such agents really have none.
const FIRST_CARD_LAG_MAX: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A fetched card, with the identity and URL needed to verify it.
struct FetchedCard {
    bytes: Vec<u8>,
    identity: Option<PublicKey>,
    url: Option<String>,
}

/// The output `homing.card_view/v1`.
#[derive(Debug, Serialize)]
struct CardView<'c> {
    schema: &'static str,
    name: &'c str,
    description: &'c str,
    version: &'c str,
    protocol: &'static str,
    sha256: String,
    signature: &'c Verdict,
    /// The evidence digest from the record that references this card.
    #[serde(skip_serializing_if = "Option::is_none")]
    attestation: Option<String>,
    interfaces: Vec<Value>,
    skills: Vec<&'c Map<String, Value>>,
    card: &'c Map<String, Value>,
}

pub(super) async fn show(session: &Session, args: &ShowArgs) -> Outcome {
    let fetcher = args.fetch.fetcher();
    let found = find(session, &args.what, &fetcher).await?;
    if args.raw {
        return print_raw(&found.bytes);
    }
    let card = Card::parse(&found.bytes).map_err(|e| invalid_card(&args.what, &e))?;
    let keys = Keys { identity: found.identity, ..Keys::default() };
    let keys = fetcher.keys_of(&card, found.url.as_deref(), keys).await;
    let verdict = signature::check(&card, &keys);
    let interfaces = card.interfaces();
    let view = CardView {
        schema: "homing.card_view/v1",
        name: card.name(),
        description: card.description(),
        version: card.version(),
        protocol: match card.dialect() {
            Dialect::V1 => "A2A 1.0",
            Dialect::V03 => "A2A 0.3",
        },
        sha256: hex(&card.sha256()),
        signature: &verdict,
        attestation: evidence_digest(session, found.identity).await,
        interfaces: interfaces
            .iter()
            .map(|i| json!({ "url": i.url, "binding": i.binding }))
            .collect(),
        skills: card.skills().collect(),
        card: card.fields(),
    };
    session.out.result(&view, || vec![view.sha256.clone()], || view_text(&card, &view));
    Ok(match verdict {
        Verdict::Invalid { .. } => Code::SignatureInvalid.exit(),
        _ => OK,
    })
}

async fn evidence_digest(session: &Session, agent: Option<PublicKey>) -> Option<String> {
    let (id, client) = (agent?.node_id().to_string(), session.client().ok()?);
    client.resolve_agent(&id, session.answer_timeout()).await.ok()?.attestation
}

fn view_text(card: &Card, view: &CardView<'_>) -> String {
    let plain = |text: &str| text.replace(char::is_control, " ");
    let mut pairs = vec![
        ("name", plain(view.name)),
        ("version", plain(view.version)),
        ("protocol", view.protocol.to_owned()),
        ("description", plain(view.description)),
        ("signature", verdict_text(view.signature)),
        ("SHA-256", view.sha256.clone()),
    ];
    pairs.extend(view.attestation.iter().map(|digest| ("evidence", digest_line(digest, "PEER"))));
    for interface in card.interfaces() {
        pairs.push(("served at", plain(&format!("{}  {}", interface.url, interface.binding))));
    }
    for skill in card.skills() {
        let of = |key| skill.get(key).and_then(Value::as_str).unwrap_or_default();
        pairs.push(("skill", plain(&format!("{}  {}", of("id"), of("description")))));
    }
    fields(&pairs)
}

fn verdict_text(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Verified { by: Signer::Identity(id), .. } => format!("✓ verified: signed by {id}"),
        Verdict::Verified { by: Signer::Origin(origin), .. } => {
            format!("✓ verified: signed by a key of {origin}")
        }
        Verdict::Unsigned => "unsigned".to_owned(),
        Verdict::Invalid { why } => format!("✗ invalid: {why}"),
        Verdict::UnknownKey { kid, why } => format!("? unknown key {kid:?}: {why}"),
    }
}

pub(super) async fn get(
    session: &Session,
    peer: &str,
    to: Option<&Path>,
    fetch: &FetchArgs,
) -> Outcome {
    let found = of_peer(session, peer, &fetch.fetcher()).await?;
    let Some(file) = to else { return print_raw(&found.bytes) };
    save(file, &found.bytes)?;
    let made = CardFile::of(file, &found.bytes);
    session.finish(&made, || vec![made.file.clone()], || format!("✓ {}\n", made.file))
}

/// Fetches a peer's card and checks it against the peer's record.
pub(crate) async fn of_trusted_peer(session: &Session, peer: &str) -> Result<Vec<u8>, ApiError> {
    let found = of_peer(session, peer, &Fetcher::new(FetcherConfig::default())).await?;
    Ok(found.bytes)
}

async fn find(session: &Session, what: &str, fetcher: &Fetcher) -> Result<FetchedCard, ApiError> {
    if what.starts_with("https://") || what.starts_with("http://") {
        let got = fetcher.get(what).await.map_err(|e| fetch_error(what, &e))?;
        let url = Some(what.to_owned());
        return Ok(FetchedCard { bytes: got.bytes.to_vec(), identity: None, url });
    }
    if what == "-" || what.contains('/') || what.ends_with(".json") {
        return Ok(FetchedCard { bytes: read_card(Path::new(what))?, identity: None, url: None });
    }
    of_peer(session, what, fetcher).await
}

/// Fetches an agent's card from the web or through its tunnel.
async fn of_peer(
    session: &Session,
    peer: &str,
    fetcher: &Fetcher,
) -> Result<FetchedCard, ApiError> {
    let client = session.client()?;
    let mut record = client.resolve_agent(peer, session.answer_timeout()).await?;
    // Each member has its own record and card, so a tag is resolved only once.
    let member = is_tag(peer).then(|| record.peer.node_id.to_string());
    if member.is_some() {
        session.out.advise(&replica::note(peer, &record.peer));
    }
    let (peer, started) = (member.as_deref().unwrap_or(peer), Instant::now());
    loop {
        let found = fetch_for_record(&record, session, peer, fetcher).await;
        let lag_max = match &found {
            Err(error) if error.code == Code::SignatureInvalid => RECORD_LAG_MAX,
            Err(_) if record.card.is_none() => FIRST_CARD_LAG_MAX,
            _ => return found,
        };
        // The card may be newer than the known record, so wait for the next record.
        let old = record.sequence;
        while record.sequence == old {
            if started.elapsed() >= lag_max {
                return found;
            }
            sleep(POLL_INTERVAL).await;
            record = client.resolve_agent(peer, session.answer_timeout()).await?;
        }
    }
}

async fn fetch_for_record(
    record: &Resolution,
    session: &Session,
    peer: &str,
    fetcher: &Fetcher,
) -> Result<FetchedCard, ApiError> {
    let Some(named) = record.card.clone() else {
        return Err(ApiError::new(Code::NotFound, format!("{peer} has no card"))
            .why("its record does not refer to one"));
    };
    let is_path = named.url.is_empty() || named.url.starts_with('/');
    let bytes = if is_path {
        through_tunnel(session, peer, record, &named.url).await?
    } else {
        let got = fetcher.get(&named.url).await.map_err(|e| fetch_error(&named.url, &e))?;
        got.bytes.to_vec()
    };
    let got = hex(&Sha256::digest(&bytes));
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
    session: &Session,
    peer: &str,
    record: &Resolution,
    path: &str,
) -> Result<Vec<u8>, ApiError> {
    let client = session.client()?;
    if client.info().await?.node_id == record.peer.node_id {
        return Ok(client.card().await?.text.into_bytes());
    }
    let id = record.peer.node_id.to_string();
    // The record's owner is dialled, but an error speaks of the name that the user knows.
    let stream = client.connect(&id, Service::CARD, session.answer_timeout()).await;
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
