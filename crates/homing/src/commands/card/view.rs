//! `card show` and `card get`: fetch a card and verify its signature.

use std::path::Path;

use homing_api::{ApiError, Code};
use homing_mcp_client::a2a::card::{self, FetchedCard, fetch_error};
use homing_os::spelling::is_tag;
use homing_registry::cards::signature::{self, Keys, Signer, Verdict};
use homing_registry::cards::{Card, Dialect, Fetcher};
use homing_types::PublicKey;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::files::{CardFile, hex, invalid_card, print_raw, read_card, save};
use super::{FetchArgs, ShowArgs};
use crate::commands::attest::view::digest_line;
use crate::commands::{OK, Outcome, replica};
use crate::render::fields;
use crate::session::Session;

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

    // A card with an invalid signature is still shown, and only the exit code fails.
    Ok(match verdict {
        Verdict::Invalid { .. } => Code::SignatureInvalid.exit(),
        _ => OK,
    })
}

async fn evidence_digest(session: &Session, agent: Option<PublicKey>) -> Option<String> {
    let (id, client) = (agent?.node_id().to_string(), session.client().ok()?);
    client.resolve(&id, session.answer_timeout()).await.ok()?.attestation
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

async fn of_peer(
    session: &Session,
    peer: &str,
    fetcher: &Fetcher,
) -> Result<FetchedCard, ApiError> {
    let (client, timeout) = (session.client()?, session.answer_timeout());
    if !is_tag(peer) {
        return card::of_peer(client, peer, timeout, fetcher).await;
    }
    // Each member has its own record and card, so a tag is resolved only once.
    let member = client.resolve(peer, timeout).await?.peer;
    session.out.advise(&replica::note(peer, &member));
    card::of_peer(client, &member.node_id.to_string(), timeout, fetcher).await
}
