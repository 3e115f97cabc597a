//! Stores the offers to lend a service. They are one row of `meta`.

use data_encoding::BASE64;
use homing_core::io::ShareOffer;
use homing_types::cbor;
use rusqlite::Connection;

use super::schema;

const KEY: &str = "share_offers";

pub(super) fn write(connection: &Connection, offers: &[ShareOffer]) -> rusqlite::Result<()> {
    let words: Vec<_> = offers.iter().map(|offer| BASE64.encode(&cbor::encode(offer))).collect();
    schema::set_meta(connection, KEY, &words.join(" "))
}

pub(super) fn load(
    connection: &Connection,
    damaged: &mut usize,
) -> rusqlite::Result<Vec<ShareOffer>> {
    let text = schema::meta(connection, KEY)?.unwrap_or_default();
    let offers: Vec<_> = text.split_whitespace().filter_map(offer_of).collect();
    *damaged += text.split_whitespace().count() - offers.len();
    Ok(offers)
}

fn offer_of(word: &str) -> Option<ShareOffer> {
    let bytes = BASE64.decode(word.as_bytes()).ok()?;
    let offer: ShareOffer = cbor::decode(&bytes, bytes.len()).ok()?;
    // A later version's condition must not be skipped.
    (cbor::encode(&offer) == bytes).then_some(offer)
}
