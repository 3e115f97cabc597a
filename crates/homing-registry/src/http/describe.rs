//! Card operations shared by the routes: hashing, listing and verifying.

use homing_types::{Now, Record};

use super::Shared;
use super::problem::Outcome;
use crate::cards::Card;
use crate::cards::signature::{self, Keys};
use crate::entity::{Entity, StoredCard};
use crate::listing::Listing;
use crate::members::Members;
use crate::proof::{OwnerProof, generation_of};

/// Wraps a card with its digest.
pub(super) fn stored(bytes: Vec<u8>, now: Now) -> StoredCard {
    use sha2::Digest;
    StoredCard { sha256: sha2::Sha256::digest(&bytes).into(), bytes, fetched: now.wall }
}

/// Returns the card of the earlier entity if the new record has the same digest.
pub(super) fn kept_card(record: &Record, earlier: Option<&Entity>) -> Option<StoredCard> {
    let named = record.card.as_ref()?;
    earlier?.card.as_ref().filter(|card| card.sha256 == named.sha256).cloned()
}

/// Derives the listing, including the owner only if the proof is valid at `now`.
pub(super) fn listing(
    now: Now,
    members: &Members,
    record: &Record,
    card: Option<&[u8]>,
) -> Listing {
    let parsed = card.and_then(|bytes| Card::parse(bytes).ok());
    let mut listing = Listing::of(record, parsed.as_ref());
    members.complete(record, &mut listing);
    let owner = card.and_then(|bytes| valid_owner_proof(now, record, bytes));
    listing.owner = owner.map(|(proof, _)| proof.owner.node_id().to_string());
    listing
}

/// Works like [`listing`] for an entity that is about to replace `earlier`. It leaves out an owner
/// whose proof was signed by a stolen key.
pub(super) async fn checked_listing(
    app: &Shared,
    now: Now,
    record: &Record,
    card: Option<&StoredCard>,
    earlier: Option<&Entity>,
) -> Outcome<Listing> {
    let members = app.members().await?;
    let mut listing = listing(now, &members, record, card.map(|card| card.bytes.as_slice()));
    // A former member drops its membership from its record, but its card and history stay stored.
    // They stay private even if the registry has left the fleet since.
    if earlier.is_some_and(|it| members.is_private(&record.node_id(), &it.listing)) {
        listing.make_private();
    }
    if let Some(card) = card.filter(|_| listing.owner.is_some())
        && checked_owner_proof(app, now, record, &card.bytes).await.is_none()
    {
        listing.owner = None;
    }
    Ok(listing)
}

/// Returns the card's valid owner proof, unless the owner has reported its key stolen.
pub(super) async fn checked_owner_proof(
    app: &Shared,
    now: Now,
    record: &Record,
    card: &[u8],
) -> Option<(OwnerProof, Vec<u8>)> {
    let (proof, bytes) = valid_owner_proof(now, record, card)?;
    let epoch = app.storage.latest_key(&proof.owner.node_id()).await.ok()?.epoch;
    (generation_of(&bytes) >= epoch).then_some((proof, bytes))
}

/// Returns the card's owner proof and its bytes if it is valid for this agent and name.
fn valid_owner_proof(now: Now, record: &Record, card: &[u8]) -> Option<(OwnerProof, Vec<u8>)> {
    let bytes = owner_proof(card)?;
    let proof = OwnerProof::verify(&bytes, &record.node_id(), now).ok()?;
    let fits = match (&proof.name, &record.name) {
        (Some(vouched), Some(claimed)) => vouched == claimed,
        _ => true,
    };
    fits.then_some((proof, bytes))
}

/// Extracts the unverified owner proof from a card.
fn owner_proof(card: &[u8]) -> Option<Vec<u8>> {
    let card = Card::parse(card).ok()?;
    let text = card.owner_proof()?.trim_end_matches('=');
    data_encoding::BASE64URL_NOPAD.decode(text.as_bytes()).ok()
}

/// Checks the card's signatures and returns the verdict as a header value.
pub(super) async fn signature(app: &Shared, record: &Record, bytes: &[u8]) -> &'static str {
    let Ok(card) = Card::parse(bytes) else { return "invalid" };
    let url = record.card.as_ref().map(|c| c.url.as_str());
    let identity = Keys::of_record(record);
    let keys = app.cards.keys_of(&card, url, identity).await;
    signature::check(&card, &keys).word()
}
