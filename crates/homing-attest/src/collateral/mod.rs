//! Collateral: the vendors' certificates, revocation data and reference values.
//!
//! Every item is signed and is checked against the roots whenever it is used, so it can travel by
//! any route. An exported set is JSON:
//!
//! ```text
//! { "schema": "homing.collateral/v1", "items": [ "Base64 of an item", … ] }
//! ```

mod cache;
mod import;
mod item;
mod query;
mod refresh;
mod services;

use std::collections::BTreeMap;

use data_encoding::BASE64;
use homing_types::{Wall, text};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

pub use self::cache::{Cache, CacheError};
pub use self::import::Import;
pub use self::item::{Item, Kind};
pub(crate) use self::query::Query;
pub use self::refresh::{Refresh, RefreshReport, refresh};
pub use self::services::Sources;
use crate::limits::{CACHE_ITEMS_MAX, CHAIN_CERTIFICATES_MAX};
use crate::{Evidence, Platform, VerifyError, nvidia, reader, x509};

const SCHEMA: &str = "homing.collateral/v1";

/// A set of collateral items.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collateral {
    items: BTreeMap<String, Item>,
}

impl Collateral {
    /// Reads an exported set, a PEM file, a response of NVIDIA's RIM service or a single item.
    pub fn parse(contents: &[u8]) -> Result<Self, VerifyError> {
        let parts = match text::decode(contents).as_deref().map(str::trim) {
            Ok(json) if json.starts_with('{') => split_json(json)?,
            Ok(xml) if xml.starts_with('<') => vec![xml.into()],
            _ => der_blocks(contents)?,
        };
        if parts.len() > CACHE_ITEMS_MAX {
            return Err(invalid(format!("it has more than {CACHE_ITEMS_MAX} items")));
        }
        let collateral: Self = parts.into_iter().map(Item::parse).collect::<Result<_, _>>()?;
        collateral.items().try_for_each(Item::check_integrity)?;
        Ok(collateral)
    }

    /// Exports the set in the format that [`Collateral::parse`] reads.
    #[must_use]
    pub fn to_json(&self) -> String {
        let items: Vec<_> = self.items().map(|item| BASE64.encode(item.bytes())).collect();
        format!("{:#}\n", json!({ "schema": SCHEMA, "items": items }))
    }

    /// Adds the items of another set.
    pub fn merge(&mut self, other: Self) {
        self.items.extend(other.items);
    }

    /// Adds the items that an attester chose, except those that would displace current ones. An
    /// attester could otherwise combine Intel's parts into a set that looks newer than it is.
    pub fn merge_untrusted(&mut self, now: Wall, mut other: Self) {
        let is_covered = |item: &Item| {
            self.of_kind(item.kind).any(|own| own.subject == item.subject && own.is_current(now))
        };
        other
            .items
            .retain(|_, item| !(matches!(item.kind, Kind::Intel | Kind::Rim) && is_covered(item)));
        self.merge(other);
    }

    /// Returns the items in the order of their IDs.
    pub fn items(&self) -> impl Iterator<Item = &Item> {
        self.items.values()
    }

    /// Returns the items relevant to verifying `evidence`.
    #[must_use]
    pub fn relevant_to(&self, platform: Platform, evidence: &Evidence) -> Self {
        let mut queries = Query::for_evidence(platform, evidence, self).unwrap_or_default();
        queries.extend(queries.iter().flat_map(|query| query.follow_ups(self)).collect::<Vec<_>>());
        let mut relevant: Self =
            queries.iter().flat_map(|query| query.answers(self)).cloned().collect();
        let is_gpu_key = |item: &&Item| nvidia::is_signer(&evidence.report, item.bytes());
        relevant.merge(self.of_kind(Kind::Certificate).filter(is_gpu_key).cloned().collect());
        let stapled = evidence.stapled().unwrap_or_default();
        for _ in 0..CHAIN_CERTIFICATES_MAX {
            let certificates =
                relevant.of_kind(Kind::Certificate).chain(stapled.of_kind(Kind::Certificate));
            let issuers: Vec<_> = certificates
                .filter_map(|item| {
                    Some(x509::common_name(x509::parse(item.bytes()).ok()?.issuer()))
                })
                .collect();
            relevant.merge(
                self.items().filter(|item| issuers.contains(&item.subject)).cloned().collect(),
            );
        }
        relevant
    }

    pub(crate) fn of_kind(&self, kind: Kind) -> impl Iterator<Item = &Item> {
        self.items().filter(move |item| item.kind == kind)
    }
}

impl FromIterator<Item> for Collateral {
    fn from_iter<I: IntoIterator<Item = Item>>(items: I) -> Self {
        Self { items: items.into_iter().map(|item| (item.id.clone(), item)).collect() }
    }
}

/// Decodes certificates or CRLs as services send them: in DER, PEM or hex, or as percent-encoded PEM
/// in the headers of a response.
fn der_blocks(contents: &[u8]) -> Result<Vec<Vec<u8>>, VerifyError> {
    let text = text::decode(contents).unwrap_or_default();
    if text.contains("BEGIN%20") {
        return x509::pem_blocks(&percent_decode_str(&text).collect::<Vec<_>>());
    }
    match reader::hex(&text).filter(|der| !der.is_empty()) {
        Some(der) => Ok(vec![der]),
        None => x509::pem_blocks(contents),
    }
}

fn split_json(json: &str) -> Result<Vec<Vec<u8>>, VerifyError> {
    let value: Value = serde_json::from_str(json).map_err(invalid)?;
    let encoded = match (value.get("schema"), &value["items"], value.get("rim")) {
        (Some(schema), Value::Array(items), _) if schema == SCHEMA => items.as_slice(),
        (Some(_), ..) => return Err(invalid(format!("expected the schema {SCHEMA}"))),
        (None, _, Some(rim)) => std::slice::from_ref(rim),
        (None, _, None) => return Ok(vec![value.to_string().into_bytes()]),
    };
    let decoded: Option<_> = encoded.iter().map(|item| reader::base64(item.as_str()?)).collect();
    decoded.ok_or_else(|| invalid("an item is not Base64"))
}

fn invalid(reason: impl std::fmt::Display) -> VerifyError {
    VerifyError::malformed("collateral", reason)
}
